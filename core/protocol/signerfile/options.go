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
	permitting  = []string{"agent-forwarding", "port-forwarding", "pty", "user-rc", "x11-forwarding", "no-touch-required", "no-verify-required"}
	restricting = []string{"cert-authority", "environment", "from", "no-agent-forwarding", "no-port-forwarding", "no-pty", "no-user-rc",
		"no-x11-forwarding", "permitlisten", "permitopen", "principals", "restrict", "touch-required", "tunnel", "verify-required"}
)

// unknownOption returns the name of the first option that neither sshd nor fleet knows, or "".
func unknownOption(options []string) string {
	known := slices.Concat(permitting, restricting, []string{optionCommand, optionScript, optionExpiry, optionOrdersOnly})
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
			if err := addLimit(&limits, name, value); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			s.Limits = &limits
			s.OrdersOnly = true
		case optionOrdersOnly:
			s.OrdersOnly = true
		default:
			if !slices.Contains(permitting, name) {
				ignored = append(ignored, fmt.Sprintf("%.64q", name))
			}
		}
	}
	return ignored, nil
}

func addLimit(limits *wire.SignerLimits, name, quoted string) error {
	if len(quoted) < 2 || quoted[0] != '"' || quoted[len(quoted)-1] != '"' {
		return errors.New("the value must be in double quotes")
	}
	value := strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
	switch name {
	case optionCommand:
		argv, err := ParseCommand(value)
		if err != nil {
			return err
		}
		limits.Commands = append(limits.Commands, argv)
	case optionScript:
		digest, file, _ := strings.Cut(value, " ")
		sum, err := hex.DecodeString(digest)
		if err != nil || len(sum) != 32 || file != ScriptName(file) {
			return errors.New("the value must be a SHA-256 in hexadecimal, a space, and the name of the script")
		}
		release, isRelease := strings.CutPrefix(file, rightRelease)
		switch {
		case digest == noScript && file == rightFiles:
			limits.Files = true
		case digest == noScript && isRelease && wire.CheckReleaseName(release) == nil:
			limits.Releases = append(limits.Releases, release)
		default:
			limits.Scripts = append(limits.Scripts, wire.AllowedScript{SHA256: hex.EncodeToString(sum), Name: file})
		}
	case optionExpiry:
		until, err := parseExpiry(value)
		if err != nil {
			return err
		}
		if limits.Until.IsZero() || until.Before(limits.Until.Time) { // as for sshd, the earliest time counts
			limits.Until = wire.Time{Time: until.UTC()}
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
	var options []string
	add := func(name, value string) {
		options = append(options, name+`="`+strings.ReplaceAll(value, `"`, `\"`)+`"`)
	}
	for _, argv := range limits.Commands {
		add(optionCommand, FormatCommand(argv))
	}
	for _, script := range limits.Scripts {
		add(optionScript, script.SHA256+" "+script.Name)
	}
	if limits.Files {
		add(optionScript, noScript+" "+rightFiles)
	}
	for _, release := range limits.Releases {
		add(optionScript, noScript+" "+rightRelease+release)
	}
	if !limits.Until.IsZero() {
		add(optionExpiry, limits.Until.UTC().Format(expiryLayout)+"Z")
	}
	return strings.Join(options, ",")
}

// Describe says what a signer may sign, for a table or a note.
func Describe(s wire.Signer) string {
	switch s.Kind() {
	case wire.SignerFull:
		return "orders, plane"
	case wire.SignerOrdersOnly:
		return "orders"
	}
	var allowed []string
	for _, argv := range s.Limits.Commands {
		allowed = append(allowed, FormatCommand(argv))
	}
	for _, script := range s.Limits.Scripts {
		allowed = append(allowed, fmt.Sprintf("script %s (%.12s)", script.Name, script.SHA256))
	}
	if s.Limits.Files {
		allowed = append(allowed, "with files")
	}
	for _, release := range s.Limits.Releases {
		allowed = append(allowed, "as release "+release)
	}
	words := "orders"
	if len(allowed) > 0 {
		words = "only " + strings.Join(allowed, "; ")
	}
	if !s.Limits.Until.IsZero() {
		words += ", until " + s.Limits.Until.UTC().Format(time.RFC3339)
	}
	return words
}
