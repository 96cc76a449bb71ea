package operator

import (
	"errors"
	"fmt"
	"os"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/text/textfile"
)

// ReadSecret reads a secret from a file. It fails if other accounts can access the file, and suggests the
// chmod command that fixes this.
func ReadSecret(path string) ([]byte, error) {
	b, err := durable.ReadSecret(path, 4096)
	if st, serr := os.Stat(path); errors.Is(err, durable.ErrNotPrivate) && serr == nil && st.Mode().Perm()&0o077 != 0 {
		err = fault.New(fault.Failure, fault.CodeFailure, "%w", err).WithHint("chmod 600 %s", printable.Shell(path))
	}
	return textfile.Decode(b), err
}

// TokenFile reads an automation token from a private file.
func TokenFile(path string) (secret.Text, error) {
	b, err := ReadSecret(path)
	if err != nil {
		return secret.Text{}, fmt.Errorf("cannot read the token file: %w", err)
	}
	t := secret.Of(string(b))
	if t.Empty() {
		return t, fmt.Errorf("cannot read the token file: %s is empty", path)
	}
	return t, nil
}
