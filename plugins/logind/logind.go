// Package logind escapes account names as systemd-logind does, and builds the commands that change logind's
// settings for one account. It also knows which accounts must not linger. The commands can be pasted into a shell, even for an account name like DOMAIN\name.
//
// The package must not know which plugin uses it.
package logind

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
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

// FileSystemTypeCommand prints the types of the file systems that hold dir, the topmost last. HomeNeedsLogin runs it.
func FileSystemTypeCommand(dir string) []string {
	return []string{"findmnt", "-rno", "FSTYPE", "-T", dir}
}

// AttributesCommand prints the attributes of dir, where E stands for fscrypt. HomeNeedsLogin runs it.
func AttributesCommand(dir string) []string { return []string{"lsattr", "-d", dir} }

// HomeNeedsLogin reports whether only a login unlocks the account's home directory: with eCryptfs, gocryptfs and its relatives,
// fscrypt or systemd-homed. Such an account must not linger. Its service manager would start at boot without the account's units,
// and a later login would not start them either. An unknown mount does not count, because a machine that wrongly waits for a login is lost.
func HomeNeedsLogin(ctx context.Context, h sdk.Host) bool {
	f, err := h.Facts(ctx)
	if err != nil {
		return false
	}

	words := func(argv []string) []string {
		r, _ := h.Run(ctx, sdk.Command{Argv: argv})
		return strings.Fields(string(r.Stdout))
	}

	stacked := words(FileSystemTypeCommand(f.Home + "/."))
	if len(stacked) > 0 && slices.Contains([]string{"ecryptfs", "fuse.gocryptfs", "fuse.encfs", "fuse.cryfs"}, stacked[len(stacked)-1]) {
		return true
	}
	if attributes := words(AttributesCommand(f.Home + "/.")); len(attributes) > 0 && strings.Contains(attributes[0], "E") {
		return true
	}

	userRecord, _, _ := h.ReadFile(ctx, f.Home+"/.identity", 0)
	return bytes.Contains(userRecord, []byte(`"userName"`))
}

// LockedHomeDetail says when the agent of such an account runs.
const LockedHomeDetail = "the home directory is encrypted until a login, so the agent runs only while the account is logged in"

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
