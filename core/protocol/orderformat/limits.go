package orderformat

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// CheckExpiryAndLimits returns nil if a key may sign the order at this time. Otherwise its error says what is outside the
// key's limits. It does not change the order.
func CheckExpiryAndLimits(s wire.Signer, o *wire.Order, now time.Time) error {
	if s.Expired(now) {
		return fmt.Errorf("the key expired at %s", s.Limits.ValidUntil.DisplayLocal())
	}
	return CheckSignerLimits(s, o)
}

// CheckSignerLimits is CheckExpiryAndLimits without the key's time limit. Neither judges the machine: see
// wire.Signer.IsValidOnMachine.
//
// A key with a list of commands decides when an allowed command runs, for how long, and where its output goes. Nothing
// else in the order reaches the command or another order, unless the limits say so. TestEveryOrderFieldIsJudged fails for a
// field that is not considered here.
func CheckSignerLimits(s wire.Signer, o *wire.Order) error {
	if !s.HasAllowlist() {
		return nil
	}
	if s.IsViewOnly() {
		return errors.New("the key may only read status")
	}
	if what := optionBarredToLimitedKey(o); what != "" {
		return fmt.Errorf("a limited key may not use %s", what)
	}

	if err := checkReleaseAllowed(s.Limits, o.Release); err != nil {
		return err
	}
	if err := checkFetchAllowed(s.Limits, o); err != nil {
		return err
	}
	if len(o.Script) == 0 && !allowsCommand(s.Limits, o.Argv) && !OnlyFetches(o) {
		return errors.New("the key may not run this command")
	}

	if len(o.Script) > 0 && len(o.Argv) > 1 {
		return errors.New("a limited key may not pass arguments to a script")
	}

	for _, script := range mainAndPhaseScripts(o) {
		if err := checkScriptAllowed(s.Limits, script, o.Release != nil); err != nil {
			return err
		}
	}

	if o.HasFiles() {
		return checkSendFilesAllowed(s.Limits, o)
	}

	return nil
}

// RewriteForLimitedKey changes what a key with a list of commands may set in an order, but must not choose freely. The
// order must pass CheckSignerLimits. It changes the elements of Argv and the scripts of Phases in place.
func RewriteForLimitedKey(s wire.Signer, o *wire.Order) {
	if !s.HasAllowlist() {
		return
	}

	o.GuardFiles = o.HasFiles()
	for _, script := range o.Phases.Scripts() {
		script.Name, _ = allowedScriptName(s.Limits, script)
	}

	if len(o.Script) > 0 {
		o.Argv[0], _ = allowedScriptName(s.Limits, &wire.OrderScript{Name: o.Argv[0], Content: o.Script})
	}

	if o.Replaces != "" { // the tag must not make the machine refuse the orders of other signers
		sum := sha256.Sum256([]byte(s.Fingerprint + " " + o.Replaces))
		o.Replaces = hex.EncodeToString(sum[:])
	}
}

// optionBarredToLimitedKey returns the first option of the order that no list of commands permits, or "".
func optionBarredToLimitedKey(o *wire.Order) string {
	switch {
	case len(o.Env) > 0:
		return "variables"
	case len(o.Input) > 0:
		return "input"
	case o.Workspace != "":
		return "--workspace"
	case o.Dir != "":
		return "--dir"
	case o.Alone: // a reboot requires it
		return "--alone or --reboot"
	case o.Repair:
		return "--repair"
	}

	return ""
}

// NoCommand is the command of an order that only fetches files.
const NoCommand = "true"

func fetchesFiles(o *wire.Order) bool { return o.Depot != nil && len(o.Depot.Fetch) > 0 }

// OnlyFetches reports whether an order has files to fetch, and runs nothing.
func OnlyFetches(o *wire.Order) bool {
	return fetchesFiles(o) && o.Phases == nil && slices.Equal(o.Argv, []wire.Exact{NoCommand})
}

// checkFetchAllowed judges the paths as texts. The machine judges the symlinks in them when it opens the files.
// Any key may set OrderDepot.Held, which is compared only with files that were opened that way, and OrderDepot.Exclude.
func checkFetchAllowed(limits *wire.SignerLimits, o *wire.Order) error {
	if !fetchesFiles(o) {
		return nil
	}
	if o.Release != nil { // a member may sign the version, and the machine would then follow every symlink
		return errors.New("a limited key may not use --fetch in a release")
	}

	for _, file := range o.Depot.Fetch {
		contains := func(dir string) bool { return signerfile.IsAtOrBelow(path.Clean(string(file)), dir) }
		if !slices.ContainsFunc(limits.FetchDirs, contains) {
			return fmt.Errorf("the key may not use --fetch %.200q, because no --allow-fetch covers that path", string(file))
		}
	}

	return nil
}

func checkReleaseAllowed(limits *wire.SignerLimits, r *wire.ReleaseMark) error {
	switch {
	case r == nil:
		return nil
	case r.IsRemoval():
		return errors.New("a limited key may not remove a release")
	case !slices.Contains(limits.PublishableReleases, r.Name):
		return fmt.Errorf("the key may not publish the release %s without --allow-release %[1]s", r.Name)
	}
	return nil
}

func allowsCommand(limits *wire.SignerLimits, argv []wire.Exact) bool {
	sameWord := func(allowed string, word wire.Exact) bool { return allowed == string(word) }
	return slices.ContainsFunc(limits.AllowedCommands, func(allowed []string) bool { return slices.EqualFunc(allowed, argv, sameWord) })
}

// mainAndPhaseScripts returns the script of the order, and those of its phases.
func mainAndPhaseScripts(o *wire.Order) []*wire.OrderScript {
	scripts := o.Phases.Scripts()
	if len(o.Script) > 0 {
		scripts = slices.Insert(scripts, 0, &wire.OrderScript{Name: o.Argv[0], Content: o.Script})
	}
	return scripts
}

// checkScriptAllowed judges one script. A machine replaces the name that a limited key has chosen. It cannot do that when a
// full key signs a release in its place, so the scripts of a release must have their allowed names.
func checkScriptAllowed(limits *wire.SignerLimits, script *wire.OrderScript, ofRelease bool) error {
	name, allowed := allowedScriptName(limits, script)
	switch {
	case !allowed:
		return fmt.Errorf("the key may not run the script %.64q with this content", string(script.Name))
	case ofRelease && name != script.Name:
		return fmt.Errorf("the key may run the script %.64q only under the name %s", string(script.Name), name)
	}
	return nil
}

// allowedScriptName returns the name under which the limits allow a script. It prefers the name that the script has.
func allowedScriptName(limits *wire.SignerLimits, script *wire.OrderScript) (name wire.Exact, allowed bool) {
	digest := wire.ScriptDigest(script.Content)
	for _, s := range limits.AllowedScripts {
		isBetterMatch := !allowed || s.Name == string(script.Name)
		if s.SHA256 == digest && isBetterMatch {
			name, allowed = wire.Exact(s.Name), true
		}
	}
	return name, allowed
}

func checkSendFilesAllowed(limits *wire.SignerLimits, o *wire.Order) error {
	switch {
	case !limits.AllowFiles:
		return errors.New("the key may not send files without --allow-files")
	case len(o.Script) == 0:
		return errors.New("a limited key may send files only with a script")
	}

	for _, script := range mainAndPhaseScripts(o) {
		if !hasSafeInterpreter(script.Content) {
			return fmt.Errorf("a limited key may not send files with %.64q, because its interpreter could read settings from them; "+
				"use a shell, Python, Perl, Ruby or Node.js script with an absolute path in its #! line", string(script.Name))
		}
	}

	return nil
}

// safeInterpreters read nothing from the working directory that wire.Order.GuardFiles lets through.
var safeInterpreters = []string{"sh", "ash", "bash", "dash", "ksh", "zsh", "python", "perl", "ruby", "node"}

// hasSafeInterpreter reports whether a script runs with sh, or its #! line names one of safeInterpreters by an absolute
// path or through env.
func hasSafeInterpreter(script []byte) bool {
	first, _, _ := bytes.Cut(script, []byte("\n"))
	line, found := strings.CutPrefix(string(first), "#!")
	words := strings.Fields(line)
	if !found || len(words) == 0 {
		return true
	}
	program := words[0]
	isEnv := path.Base(program) == "env" && path.IsAbs(program)
	hasOnlyProgramName := len(words) == 2 && !strings.Contains(words[1], "/")
	if isEnv && hasOnlyProgramName {
		program = "/" + words[1]
	}
	return path.IsAbs(program) && slices.Contains(safeInterpreters, strings.TrimRight(path.Base(program), "0123456789."))
}
