package localstate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
)

// Login stores the last login to a plane: the user, the SSH key and the session tokens.
type Login struct{ plane *Plane }

// Login returns the login that is stored for this plane.
func (p *Plane) Login() Login { return Login{p} }

// LimitedKeyHint explains why a limited key cannot connect to a machine.
const LimitedKeyHint = "your key is limited and works only with the run command; to see what it allows: fleet team status"

// HasLimitedKey reports whether the key of the last login is a limited key of the team.
func (l Login) HasLimitedKey() bool {
	if l.plane.Team() == nil {
		return false
	}
	_, key := l.plane.Team().KeyHolder(l.KeyFingerprint())
	return key != nil && key.Limited
}

// MayRunAnyCommand reports false if the key of the last login is a key of the team that may run only certain commands. A hint
// must then suggest no order.
func (l Login) MayRunAnyCommand() bool {
	if !l.HasLimitedKey() {
		return true
	}
	_, key := l.plane.Team().KeyHolder(l.KeyFingerprint())
	signer, err := teamlist.ParseSignerLine(key.SignerLine)
	return err == nil && !signer.HasAllowlist()
}

// Save stores a new login session. "key" is the fingerprint of the SSH key that logged in.
func (l Login) Save(ctx context.Context, url, rootsPEM, key string, a wire.LoginAnswer) error {
	err := l.plane.updateJSON(ctx, "plane.json", &l.plane.record, func() error {
		if err := l.retireCurrentSession(); err != nil {
			return err
		}
		l.plane.record.URL = url
		l.plane.record.RootsPEM = rootsPEM
		l.plane.record.Person = a.Person
		l.plane.record.KeyFingerprint = key
		l.plane.record.SessionExpires = a.ExpiresAt.String()
		return durable.WriteFile(l.plane.filePath("session"), []byte(a.SessionToken+"\n"), 0o600)
	})
	return err
}

// Person returns the name of the user who logged in last.
func (l Login) Person() string { return l.plane.record.Person }

// KeyFingerprint returns the fingerprint of the key with which the user last logged in.
func (l Login) KeyFingerprint() string { return l.plane.record.KeyFingerprint }

// PublicKey returns the last login's public key in authorized_keys format. It returns "" if that login used an
// old version of fleet, which did not store the key.
func (l Login) PublicKey() string { return l.plane.record.PublicKey }

// SavePublicKey stores the public key that was used to log in, in authorized_keys format.
func (l Login) SavePublicKey(ctx context.Context, authorized string) error {
	return l.plane.updateJSON(ctx, "plane.json", &l.plane.record, func() error {
		l.plane.record.PublicKey = authorized
		return nil
	})
}

// KeyFile returns the path that was given with --key at the last login, or "" if there was none.
func (l Login) KeyFile() string {
	b, err := durable.ReadPrivate(l.plane.filePath("login-key"), 4096)
	if err != nil {
		return "" // ignore the error: the user can still pass --key
	}
	return strings.TrimSuffix(string(b), "\n")
}

// SetKeyFile remembers the path to the login key, or forgets it if the path is empty. The path is in a file
// of its own, because older versions of fleet refuse unknown fields in plane.json.
func (l Login) SetKeyFile(path string) error {
	if path == "" {
		return durable.Remove(l.plane.filePath("login-key"))
	}
	return durable.WriteFile(l.plane.filePath("login-key"), []byte(path+"\n"), 0o600)
}

// SessionToken returns the login session's token. If the session is missing or expired, the error tells the user
// to log in.
func (l Login) SessionToken() (secret.Text, error) {
	need := func(format string) error {
		return fault.New(fault.NeedPerson, wire.CodeLoginRequired, format, l.plane.record.URL).
			WithHint("fleet login %s", printable.ShellCommand(l.plane.record.URL))
	}

	b, err := durable.ReadPrivate(l.plane.filePath("session"), 4096)
	if errors.Is(err, fs.ErrNotExist) {
		return secret.Text{}, need("not logged in to the plane %s")
	}
	if err != nil {
		return secret.Text{}, fmt.Errorf("cannot read the login session: %w", err)
	}
	if l.SessionSeemsExpired() {
		return secret.Text{}, need("your login session for the plane %s has expired")
	}

	return secret.FromString(string(b)), nil
}

// SessionSeemsExpired reports whether the session has expired by this workstation's clock.
func (l Login) SessionSeemsExpired() bool {
	at, err := time.Parse(time.RFC3339Nano, l.plane.record.SessionExpires)
	return err == nil && time.Now().After(at)
}

// replacedKeyFile holds the fingerprints of the old and new key while fleet team replace-key is in progress.
const replacedKeyFile = "replaced-key"

// OldKeyOfReplacement returns the key that an unfinished fleet team replace-key was replacing with "next", or "". Both are
// fingerprints.
func (l Login) OldKeyOfReplacement(next string) string {
	text, _ := durable.ReadPrivate(l.plane.filePath(replacedKeyFile), 4096) // without the file, the user names the old key
	old, found := strings.CutSuffix(string(text), " "+next+"\n")
	if !found {
		return ""
	}
	return old
}

// RecordKeyReplacement records the old and new key of fleet team replace-key. Logging in with the new key overwrites the
// stored login key, so an interrupted command would otherwise not know which key to remove.
func (l Login) RecordKeyReplacement(old, next string) error {
	return durable.WriteFile(l.plane.filePath(replacedKeyFile), []byte(old+" "+next+"\n"), 0o600)
}

// ClearKeyReplacement removes the record of RecordKeyReplacement.
func (l Login) ClearKeyReplacement() error { return durable.Remove(l.plane.filePath(replacedKeyFile)) }
