// Package keylimitflags has the flags with which fleet and agentd limit the keys that they add.
package keylimitflags

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/parsetime"
	"fleet.example/fleet/core/text/textfile"
)

// Options holds the flags with which fleet and agentd narrow the keys that they add.
type Options struct {
	ordersOnly               bool
	allowedCommands          []string
	allowedScriptFiles       []string
	allowSendingFiles        bool
	allowedReleases          []string
	until                    string
	untilSet                 bool
	allowedFetchDirs         []string
	viewOnly                 bool
	allowReadingReleaseFiles bool
}

// Flags returns the flags.
func (o *Options) Flags() command.Flags {
	return command.Flags{
		command.Strings(&o.allowedCommands, "allow", "let the keys run only this `COMMAND` with exactly these arguments; can be repeated"),
		command.Strings(&o.allowedScriptFiles, "allow-script", "let the keys run only the current contents of the script `FILE`, without arguments; can be repeated"),
		command.Bool(&o.allowSendingFiles, "allow-files", "let the keys send files to the --allow-script scripts, with --file and --each"),
		command.Strings(&o.allowedReleases, "allow-release", "let the keys publish versions of the release `NAME`; can be repeated"),
		command.String(&o.until, "until", "", "accept the keys only before `DATE`: 2027-03-31, 2027-03-31T18:00 or RFC 3339").TrackSet(&o.untilSet),
		command.Bool(&o.ordersOnly, "orders-only", "let the keys sign any order, but not a new URL or root certificate for the plane"),
	}
}

// TeamFlags returns Flags, and those that only a team's list takes.
func (o *Options) TeamFlags() command.Flags {
	return o.Flags().With(
		command.Bool(&o.allowReadingReleaseFiles, "allow-patches", "let the keys read the files that others publish in their releases, to make patches from them"),
		command.Strings(&o.allowedFetchDirs, "allow-fetch", "let the keys fetch regular files under `DIR`; can be repeated"),
		command.Bool(&o.viewOnly, "view", "let the keys read only state, not output"),
	)
}

// LimitKeys returns the keys with the rights that the flags give. It refuses a key whose line has limits too, if the two
// would have to be merged.
func (o *Options) LimitKeys(keys []wire.Signer, now time.Time) ([]wire.Signer, error) {
	flags, err := o.validatedLimits(now)
	if err != nil {
		return nil, err
	}

	keys = slices.Clone(keys)
	for i := range keys {
		key := &keys[i]
		key.OrdersOnly = key.OrdersOnly || o.ordersOnly || flags != nil
		if flags == nil {
			continue
		}
		if key.Limits != nil {
			return nil, fault.Usagef("cannot use --allow, --allow-script or --until: key %s already specifies its own limits", key.Fingerprint)
		}
		key.Limits = flags
	}

	return keys, nil
}

// HasOnlyUntil reports whether --until is the only flag that was given.
func (o *Options) HasOnlyUntil() bool {
	hasSwitch := slices.Contains([]bool{o.ordersOnly, o.allowSendingFiles, o.viewOnly, o.allowReadingReleaseFiles}, true)
	hasList := len(o.allowedCommands)+len(o.allowedScriptFiles)+len(o.allowedReleases)+len(o.allowedFetchDirs) > 0
	return o.untilSet && !hasSwitch && !hasList
}

// UpdateExpiringKeys returns those of the keys that have an end, with the end of --until. Their other limits stay.
// HasOnlyUntil must be true.
func (o *Options) UpdateExpiringKeys(keys []wire.Signer, now time.Time) (moved []wire.Signer, _ error) {
	flags, err := o.validatedLimits(now)
	if err != nil {
		return nil, err
	}

	for _, key := range keys {
		if !key.ExpiresAt().IsZero() {
			key.Limits = new(*key.Limits)
			key.Limits.ValidUntil = flags.ValidUntil
			moved = append(moved, key)
		}
	}

	return moved, nil
}

// validatedLimits returns the limits that the flags give, or nil.
func (o *Options) validatedLimits(now time.Time) (*wire.SignerLimits, error) {
	limits, err := o.parse(now)
	if err != nil || isEmpty(limits) {
		return nil, err
	}
	return limits, o.checkCombination(limits)
}

func isEmpty(limits *wire.SignerLimits) bool {
	return limits.ValidUntil.IsZero() && !wire.Signer{Limits: limits}.HasAllowlist()
}

// checkCombination refuses limits that contradict each other.
func (o *Options) checkCombination(limits *wire.SignerLimits) error {
	scripts := signerfile.RunnableScripts(limits)
	confines := len(limits.AllowedCommands)+len(scripts) > 0
	publishesFiles := limits.AllowFiles && len(limits.PublishableReleases) > 0
	switch {
	case limits.ViewOnly && (confines || len(limits.FetchDirs) > 0 || o.ordersOnly):
		return fault.Usagef("cannot combine --view with other permissions").WithHint("omit --view; every key in a team can already view status")
	case limits.AllowFiles && len(scripts) == 0:
		return fault.Usagef("--allow-files needs --allow-script")
	case len(limits.PublishableReleases) > 0 && !confines:
		return fault.Usagef("--allow-release needs --allow-script or --allow")
	case signerfile.MayMakeReleasePatches(wire.Signer{Limits: limits}) && !publishesFiles:
		return fault.Usagef("--allow-patches requires --allow-release and --allow-files")
	}

	return nil
}

// AmendKeyLimits returns the key with the limits of the given flags. Each flag replaces its earlier values, and the other
// limits stay.
func (o *Options) AmendKeyLimits(key wire.Signer, now time.Time) (wire.Signer, error) {
	given, err := o.parse(now)
	if err != nil {
		return key, err
	}

	key.OrdersOnly = key.OrdersOnly || o.ordersOnly
	if isEmpty(given) {
		return key, nil
	}

	limits := *cmp.Or(key.Limits, given)
	replaceIfGiven(&limits.AllowedCommands, given.AllowedCommands)
	limits.AllowedScripts = signerfile.RunnableScripts(&limits)
	replaceIfGiven(&limits.AllowedScripts, signerfile.RunnableScripts(given))
	if o.allowReadingReleaseFiles || signerfile.MayMakeReleasePatches(key) {
		limits.AllowedScripts = append(limits.AllowedScripts, signerfile.PatchRight)
	}

	replaceIfGiven(&limits.PublishableReleases, given.PublishableReleases)
	replaceIfGiven(&limits.FetchDirs, given.FetchDirs)
	limits.AllowFiles = limits.AllowFiles || given.AllowFiles
	limits.ViewOnly = limits.ViewOnly || given.ViewOnly
	limits.ValidUntil = cmp.Or(given.ValidUntil, limits.ValidUntil)
	key.OrdersOnly = true
	key.Limits = &limits
	return key, o.checkCombination(&limits)
}

func replaceIfGiven[T string | []string | wire.AllowedScript](values *[]T, given []T) {
	if len(given) > 0 {
		*values = given
	}
}

// parse returns the values of the flags. It does not check their combination.
func (o *Options) parse(now time.Time) (*wire.SignerLimits, error) {
	limits := &wire.SignerLimits{AllowFiles: o.allowSendingFiles, PublishableReleases: slices.Compact(slices.Sorted(slices.Values(o.allowedReleases)))}
	for _, name := range limits.PublishableReleases {
		if err := wire.CheckReleaseName(name); err != nil {
			return nil, fault.Usagef("--allow-release %q: %w", name, err)
		}
	}

	limits.ViewOnly = o.viewOnly
	for _, dir := range o.allowedFetchDirs {
		if err := signerfile.CheckFetchDir(filepath.Clean(dir)); err != nil {
			return nil, fault.Usagef("--allow-fetch %q: %w", dir, err)
		}
		limits.FetchDirs = append(limits.FetchDirs, filepath.Clean(dir))
	}

	for _, text := range o.allowedCommands {
		argv, err := signerfile.ParseCommand(text)
		if err != nil {
			return nil, fault.Usagef("--allow: %w", err)
		}
		limits.AllowedCommands = append(limits.AllowedCommands, argv)
	}

	for _, file := range o.allowedScriptFiles {
		script, err := readAllowedScript(file)
		if err != nil {
			return nil, fault.Usagef("--allow-script: %w", err)
		}
		limits.AllowedScripts = append(limits.AllowedScripts, script)
	}

	if o.allowReadingReleaseFiles {
		limits.AllowedScripts = append(limits.AllowedScripts, signerfile.PatchRight)
	}

	if o.untilSet {
		until, err := parseDate(o.until)
		if err != nil {
			return nil, fault.Usagef("--until: %w", err)
		}
		if !until.After(now) {
			return nil, fault.Usagef("--until: %s is in the past", o.until)
		}
		limits.ValidUntil = wire.Time{Time: until}
	}

	return limits, nil
}

// parseDate reads a time. A date alone means the start of that day in the local time zone, as it does for sshd.
func parseDate(text string) (time.Time, error) {
	t, err := parsetime.Parse(text, time.Local)
	if errors.Is(err, parsetime.ErrFormat) || t.UTC().Year() > 9999 {
		return time.Time{}, fmt.Errorf("%q is not a date such as 2027-03-31 or 2027-03-31T18:00", text)
	}
	return t.UTC().Truncate(time.Second), err
}

// readAllowedScript returns the limit that allows the script in a file, as fleet run --script sends it.
func readAllowedScript(file string) (wire.AllowedScript, error) {
	f, err := textfile.OpenInterruptible(file)
	if err != nil {
		return wire.AllowedScript{}, err
	}
	defer f.Close()

	saved, err := io.ReadAll(io.LimitReader(f, wire.MaxOrderInput+1))
	switch {
	case err != nil:
		return wire.AllowedScript{}, err
	case len(saved) == 0 || len(saved) > wire.MaxOrderInput:
		return wire.AllowedScript{}, fmt.Errorf("%s is empty or longer than %d KiB", file, wire.MaxOrderInput>>10)
	}

	return wire.AllowedScript{SHA256: wire.ScriptDigest(textfile.DecodeScript(saved)), Name: signerfile.SanitizeScriptName(filepath.Base(file))}, nil
}
