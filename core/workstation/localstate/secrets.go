package localstate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/text/textfile"
)

const maxSecret = 4096 // bytes

// ReadSecret reads a secret from a file. It fails if other accounts can access the file, and suggests the
// chmod command that fixes this.
func ReadSecret(path string) ([]byte, error) {
	b, err := durable.ReadUserSecretFile(path, maxSecret)
	if errors.Is(err, durable.ErrNotPrivate) && isMountedSecret(path) {
		return textfile.ReadDecoded(path, maxSecret)
	}
	if st, serr := os.Stat(path); errors.Is(err, durable.ErrNotPrivate) && serr == nil && st.Mode().Perm()&0o077 != 0 {
		err = fault.New(fault.Failure, fault.CodeFailure, "%w", err).WithHint("chmod 600 %s", printable.ShellCommand(path))
	}
	return textfile.Decode(b), err
}

// isMountedSecret reports whether a file looks like a Docker or Kubernetes secret. ReadSecret accepts these although
// they are world-readable, because they are mounted read-only and the user cannot fix their mode.
func isMountedSecret(path string) bool {
	const readOnly = 1 // ST_RDONLY on Linux, MNT_RDONLY on macOS
	var mount syscall.Statfs_t
	st, err := os.Stat(path)
	if err != nil || syscall.Statfs(path, &mount) != nil {
		return false
	}
	return mount.Flags&readOnly != 0 && st.Mode().Perm()&0o022 == 0
}

// ReadInvitation is like ReadSecret, but also accepts a pipe that is not world-writable.
func ReadInvitation(path string) ([]byte, error) {
	st, err := os.Stat(path)
	if err == nil && st.Mode().Type() == fs.ModeNamedPipe && st.Mode().Perm()&0o002 == 0 {
		return textfile.ReadDecoded(path, invitation.MaxSize)
	}
	return ReadSecret(path)
}

// ReadTokenFile reads an automation token from a private file.
func ReadTokenFile(path string) (secret.Text, error) {
	b, err := ReadSecret(path)
	if err != nil {
		return secret.Text{}, fmt.Errorf("cannot read the token file: %w", err)
	}
	t := secret.FromString(string(b))
	if t.Empty() {
		return t, fmt.Errorf("cannot read the token file: %s is empty", path)
	}
	return t, nil
}
