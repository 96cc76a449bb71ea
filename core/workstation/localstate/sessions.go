package localstate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// fleet logout must be able to revoke every login session that this workstation opened. So a token is forgotten only
// after the plane has revoked it, or it has expired.
//
// A new login or a logout moves the previous token to retiredFile, where it is kept only to be revoked. Logging in
// again as the same user does not revoke it yet, because running commands may still be using it. Older versions of
// fleet ignore retiredFile, and simply overwrite the previous token.

const (
	// retiredFile has one line for each session: the token, and the time when it expires.
	retiredFile = "retired-sessions"
	// maxRetiredSessions limits retiredFile to the number of sessions that the plane keeps per user. The plane revokes older
	// ones itself.
	maxRetiredSessions = 2048
	// maxRetiredBytes is the size limit of retiredFile.
	maxRetiredBytes = 1 << 20
)

type retiredSession struct {
	token   secret.Text
	expires string // in RFC 3339 format; a session with any other text does not expire
}

func (s retiredSession) expired() bool {
	at, err := time.Parse(time.RFC3339Nano, s.expires)
	return err == nil && time.Now().After(at)
}

// readSessionFile reads a file of session tokens without checking its permissions. The tokens are read only to revoke them,
// which matters even more if others could read the file. A missing file counts as empty.
func readSessionFile(path string) (string, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("cannot read the login session: %w", err)
	}
	defer f.Close()

	b, err := io.ReadAll(io.LimitReader(f, maxRetiredBytes))
	if err != nil {
		return "", fmt.Errorf("cannot read the login session: %w", err)
	}

	return string(b), nil
}

// parseSessions parses retiredFile or the "session" file. The latter contains no expiry time, so "expires" supplies it.
// Lines that do not start with a plausible token are skipped.
func parseSessions(text, expires string) (all []retiredSession) {
	for line := range strings.Lines(text) {
		token, own, found := strings.Cut(strings.TrimSpace(line), " ")
		if token == "" || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
			continue
		}
		if !found {
			own = expires
		}
		all = append(all, retiredSession{token: secret.FromString(token), expires: own})
	}
	return all
}

func (l Login) readSessions(name string) ([]retiredSession, error) {
	text, err := readSessionFile(l.plane.filePath(name))
	return parseSessions(text, l.plane.record.SessionExpires), err
}

// writeRetiredSessions replaces retiredFile. The caller holds the lock of plane.json.
func (l Login) writeRetiredSessions(all []retiredSession) error {
	if len(all) == 0 {
		return durable.Remove(l.plane.filePath(retiredFile))
	}
	var b strings.Builder
	for _, session := range all[max(0, len(all)-maxRetiredSessions):] {
		b.WriteString(session.token.Reveal() + " " + session.expires + "\n")
	}
	return durable.WriteFile(l.plane.filePath(retiredFile), []byte(b.String()), 0o600)
}

// retireCurrentSession copies the current session to retiredFile, and drops earlier ones that have expired. The caller holds
// the lock of plane.json.
func (l Login) retireCurrentSession() error {
	earlier, err := l.readSessions(retiredFile)
	if err != nil {
		return err
	}
	current, err := l.readSessions("session")
	if err != nil {
		return err
	}
	return l.writeRetiredSessions(append(slices.DeleteFunc(earlier, retiredSession.expired), current...))
}

// LogOutLocally logs out locally: it retires the session token and drops the relayed connections, but keeps the plane's other
// state. Call RevokeOldSessions afterward to revoke the token at the plane.
func (l Login) LogOutLocally(ctx context.Context) error {
	return l.plane.updateJSON(ctx, "plane.json", &l.plane.record, func() error {
		if err := l.retireCurrentSession(); err != nil {
			return err
		}
		for _, m := range l.plane.Relays().All() {
			l.plane.Relays().Remove(m)
		}
		return durable.Remove(l.plane.filePath("session"))
	})
}

// RevokeOldSessions revokes all of this workstation's login sessions at the plane except the current one, including those
// stored under the plane's other URLs. After an error, calling it again continues with the remaining sessions.
func (l Login) RevokeOldSessions(ctx context.Context, connect func(url, rootsPEM string) (*planeclient.Client, error)) error {
	all, err := l.oldSessions()
	if err != nil || len(all) == 0 {
		return err
	}
	client, err := connect(l.plane.URL(), l.plane.RootsPEM())
	if err != nil {
		return err
	}

	ended := map[secret.Digest]bool{}
	var planeErr error
	for _, session := range all {
		// Revoke even a session that looks expired, because this workstation's clock may be wrong.
		err := client.WithToken(session.token).Logout(ctx)
		if err != nil && fault.Of(err).Code != wire.CodeLoginRequired && !session.expired() {
			planeErr = err
			break
		}
		ended[session.token.Digest()] = true
	}
	err = l.plane.updateJSON(context.WithoutCancel(ctx), "plane.json", &l.plane.record, func() error {
		left, err := l.readSessions(retiredFile)
		if err != nil {
			return err
		}
		return l.writeRetiredSessions(slices.DeleteFunc(left, func(session retiredSession) bool { return ended[session.token.Digest()] }))
	})
	if planeErr != nil {
		return planeErr
	}
	return err
}

// oldSessions returns the stored login sessions other than the current one.
func (l Login) oldSessions() ([]retiredSession, error) {
	all, err := l.readSessions(retiredFile)
	if err != nil {
		return nil, err
	}

	for _, other := range l.plane.loginsAtOtherURLs() {
		for _, name := range []string{"session", retiredFile} {
			more, err := other.Login().readSessions(name)
			if err != nil {
				return nil, err
			}
			all = append(all, slices.DeleteFunc(more, retiredSession.expired)...)
		}
	}

	current, err := l.readSessions("session")
	for _, c := range current {
		all = slices.DeleteFunc(all, func(session retiredSession) bool { return session.token.Digest() == c.token.Digest() })
	}

	return all, err
}
