// Package logind escapes account names as systemd-logind does, and builds the commands that change logind's
// settings for one account. The commands can be pasted into a shell, even for an account name like DOMAIN\name.
//
// The package must not know which plugin uses it.
package logind

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"unicode"

	"fleet.example/fleet/plugins/sdk"
)

// EscapeAccount returns an account name as systemd writes it in the names of linger files and in the output of busctl
// (cescape in src/basic/escape.c). It does not handle control characters, which cannot occur in account names.
func EscapeAccount(account string) string {
	var b strings.Builder
	for _, c := range []byte(account) {
		switch {
		case c == '\\' || c == '"' || c == '\'':
			b.Write([]byte{'\\', c})
		case c >= 0x7f:
			fmt.Fprintf(&b, `\%03o`, c)
		default:
			b.WriteByte(c)
		}
	}

	return b.String()
}

// Lingers reports whether lingering is enabled for an account. It looks for the account's linger file, so it
// works even while systemd-logind is not running.
func Lingers(ctx context.Context, h sdk.Host, account string) (bool, error) {
	if account == "" || strings.Contains(account, "/") {
		return false, fmt.Errorf("%w: invalid account name %q", sdk.ErrInvalid, account)
	}
	_, err := h.Stat(ctx, "/var/lib/systemd/linger/"+EscapeAccount(account))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// EnableLingerCommand returns the command that enables lingering.
func EnableLingerCommand(account string) string {
	return "sudo loginctl enable-linger " + shellQuote(account)
}

// KillExemptionCommand returns the command that exempts accounts from KillUserProcesses.
func KillExemptionCommand(accounts ...string) string {
	const dir = "/etc/systemd/logind.conf.d"
	return "sudo mkdir -p " + dir + ` && printf '[Login]\nKillExcludeUsers=%s\n' ` + shellQuote(strings.Join(accounts, " ")) +
		" | sudo tee -a " + dir + "/fleet.conf && sudo systemctl restart systemd-logind"
}

func shellQuote(word string) string {
	if !strings.ContainsFunc(word, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-@", r)
	}) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
