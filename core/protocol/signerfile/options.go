package signerfile

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	optionCommand    = "command"
	optionScript     = "script" // the value is the SHA-256 of the script, a space, and its name
	optionExpiry     = "expiry-time"
	optionOrdersOnly = "orders-only"

	// An optionScript with noScript as its digest has one of the other two as its name. A release's name follows the last.
	noScript     = "0000000000000000000000000000000000000000000000000000000000000000"
	rightFiles   = "allow:files"
	rightRelease = "allow:release:"

	expiryLayout = "20060102150405"
)

// The options of sshd that mean nothing to a machine's agent.
var (
	permittingOptions  = []string{"agent-forwarding", "port-forwarding", "pty", "user-rc", "x11-forwarding", "no-touch-required", "no-verify-required"}
	restrictingOptions = []string{"cert-authority", "environment", "from", "no-agent-forwarding", "no-port-forwarding", "no-pty", "no-user-rc",
		"no-x11-forwarding", "permitlisten", "permitopen", "principals", "restrict", "touch-required", "tunnel", "verify-required"}
)

// firstUnknownOption returns the name of the first option that neither sshd nor fleet knows, or "".
func firstUnknownOption(options []string) string {
	known := slices.Concat(permittingOptions, restrictingOptions, []string{optionCommand, optionScript, optionExpiry, optionOrdersOnly})
	for _, option := range options {
		if name, _, _ := strings.Cut(option, "="); !slices.Contains(known, strings.ToLower(name)) {
			return cmp.Or(name, option)
		}
	}
	return ""
}

// applyOptions narrows a signer by the options of its line (sshd(8), AUTHORIZED_KEYS FILE FORMAT). It returns the names
// of the options that it ignores, except for those that only permit something.
func applyOptions(s *wire.Signer, options []string) (ignored []string, err error) {
	var limits wire.SignerLimits
	for _, option := range options {
		name, value, _ := strings.Cut(option, "=")
		name = strings.ToLower(name)
		switch name {
		case optionCommand, optionScript, optionExpiry:
			if err := addQuotedLimit(&limits, name, value); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			s.Limits = &limits
			s.OrdersOnly = true
		case optionOrdersOnly:
			s.OrdersOnly = true
		default:
			if !slices.Contains(permittingOptions, name) {
				ignored = append(ignored, fmt.Sprintf("%.64q", name))
			}
		}
	}

	return ignored, nil
}

func addQuotedLimit(limits *wire.SignerLimits, name, quoted string) error {
	if len(quoted) < 2 || quoted[0] != '"' || quoted[len(quoted)-1] != '"' {
		return errors.New("the value must be in double quotes")
	}
	value := strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
	if script, isRight := strings.CutPrefix(value, noScript+" "); isRight && name == optionScript && unpackLimits(limits, script) {
		return nil
	}
	return addLimitValue(limits, name, value)
}

func addLimitValue(limits *wire.SignerLimits, name, value string) error {
	switch name {
	case optionCommand:
		argv, err := ParseCommand(value)
		if err != nil {
			return err
		}
		limits.AllowedCommands = append(limits.AllowedCommands, argv)
	case optionScript:
		digest, file, _ := strings.Cut(value, " ")
		sum, err := hex.DecodeString(digest)
		if err != nil || len(sum) != 32 || file != SanitizeScriptName(file) {
			return errors.New("the value must be a SHA-256 in hexadecimal, a space, and the name of the script")
		}

		release, isRelease := strings.CutPrefix(file, rightRelease)
		switch {
		case digest == noScript && file == rightFiles:
			limits.AllowFiles = true
		case digest == noScript && isRelease && wire.CheckReleaseName(release) == nil:
			limits.PublishableReleases = append(limits.PublishableReleases, release)
		default:
			limits.AllowedScripts = append(limits.AllowedScripts, wire.AllowedScript{SHA256: hex.EncodeToString(sum), Name: file})
		}
	case optionExpiry:
		until, err := parseExpiry(value)
		if err != nil {
			return err
		}
		if limits.ValidUntil.IsZero() || until.Before(limits.ValidUntil.Time) { // as for sshd, the earliest time counts
			limits.ValidUntil = wire.Time{Time: until.UTC()}
		}
	}

	return nil
}

// parseExpiry reads YYYYMMDD[HHMM[SS]] in the local time zone, or in UTC if Z follows.
func parseExpiry(value string) (time.Time, error) {
	digits, isUTC := strings.CutSuffix(strings.ToUpper(value), "Z")
	zone := time.Local
	if isUTC {
		zone = time.UTC
	}

	if n := len(digits); n == 8 || n == 12 || n == 14 {
		until, err := time.ParseInLocation(expiryLayout[:n], digits, zone)
		if err == nil && until.Unix() >= 0 && until.UTC().Year() <= 9999 {
			return until, nil
		}
	}

	return time.Time{}, fmt.Errorf("%.32q is not a time of the form YYYYMMDD[HHMM[SS]][Z]", value)
}

// formatOptions returns the options of a narrowed key. "limits" is nil for an orders-only key.
func formatOptions(limits *wire.SignerLimits) string {
	if limits == nil {
		return optionOrdersOnly
	}

	options := allowlistOptions(limits)
	if (wire.Signer{Limits: limits}).NeedsAccessFeature() {
		options = []option{{optionScript, noScript + " " + packLimitsAsScriptName(limits)}}
	}
	if !limits.ValidUntil.IsZero() {
		options = append(options, option{optionExpiry, limits.ValidUntil.UTC().Format(expiryLayout) + "Z"})
	}

	words := make([]string, len(options))
	for i, o := range options {
		words[i] = o.name + `="` + strings.ReplaceAll(o.value, `"`, `\"`) + `"`
	}

	return strings.Join(words, ",")
}

type option struct{ name, value string }

// allowlistOptions returns the options that say what a key may run.
func allowlistOptions(limits *wire.SignerLimits) (options []option) {
	for _, argv := range limits.AllowedCommands {
		options = append(options, option{optionCommand, FormatCommand(argv)})
	}

	for _, script := range limits.AllowedScripts {
		options = append(options, option{optionScript, script.SHA256 + " " + script.Name})
	}

	if limits.AllowFiles {
		options = append(options, option{optionScript, noScript + " " + rightFiles})
	}

	for _, release := range limits.PublishableReleases {
		options = append(options, option{optionScript, noScript + " " + rightRelease + release})
	}

	return options
}

// DescribeRightsAndScope says what a signer may sign, for a table or a note.
func DescribeRightsAndScope(s wire.Signer) string {
	words := DescribeRights(s)
	if s.Limits != nil && len(s.Limits.OnMachineTags) > 0 {
		words += fmt.Sprintf(", on %d of the team's machines", len(s.Limits.OnMachineTags))
	}
	if !s.ExpiresAt().IsZero() {
		words += ", until " + s.Limits.ValidUntil.DisplayLocal()
	}
	return words
}

// DescribeRights is DescribeRightsAndScope without the machines and the time.
func DescribeRights(s wire.Signer) string {
	if s.IsViewOnly() {
		return "only view"
	}

	switch s.Kind() {
	case wire.SignerFull:
		return "orders, plane"
	case wire.SignerOrdersOnly:
		return "orders"
	}

	var allowed []string
	for _, argv := range s.Limits.AllowedCommands {
		allowed = append(allowed, FormatCommand(argv))
	}

	for _, script := range RunnableScripts(s.Limits) {
		allowed = append(allowed, fmt.Sprintf("script %s (%.12s)", script.Name, script.SHA256))
	}

	if s.Limits.AllowFiles {
		allowed = append(allowed, "with files")
	}
	if MayMakeReleasePatches(s) {
		allowed = append(allowed, "with patches")
	}

	for _, release := range s.Limits.PublishableReleases {
		allowed = append(allowed, "as release "+release)
	}

	for _, dir := range s.Limits.FetchDirs {
		allowed = append(allowed, "fetch "+FormatCommand([]string{dir}))
	}

	switch {
	case !s.HasAllowlist():
		return "orders"
	case len(allowed) == 0:
		return "nothing"
	}

	return "only " + strings.Join(allowed, "; ")
}
