package people

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"strings"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/textfile"
)

// maxKeyFileSize is the maximum size of a public key file, in bytes.
const maxKeyFileSize = 16 << 10

type personKeyAddOptions struct {
	name string
	file string // "-" means standard input
}

func personKeyAddCommand() *command.Command {
	var opts personKeyAddOptions
	return &command.Command{
		Name:       "add",
		ArgsUsage:  "NAME FILE",
		Summary:    "add the public key in FILE; use - for standard input",
		Flags:      command.JSONFlags(false),
		MinArgs:    2,
		MaxArgs:    2,
		Positional: []*string{&opts.name, &opts.file},
		Run:        factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runPersonKeyAdd(ctx, c, opts) }),
	}
}

func runPersonKeyAdd(ctx context.Context, c *factory.Call, opts personKeyAddOptions) error {
	if err := checkName(opts.name); err != nil {
		return err
	}
	key, err := readPublicKey(c.Call, opts.file)
	if err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	change, err := client.AddPersonKey(ctx, opts.name, key)
	if err != nil {
		return planeops.ExplainUnknownPerson(ctx, client, opts.name, err)
	}
	return printPersonChange(c.Call, change)
}

func readPublicKey(c *command.Call, file string) (string, error) {
	in := c.InterruptibleStdin()
	if file != "-" {
		f, err := textfile.OpenInterruptible(file)
		if err != nil {
			return "", fmt.Errorf("cannot read the public key: %w", err)
		}
		defer f.Close()
		in = f
	}

	b, err := io.ReadAll(io.LimitReader(in, maxKeyFileSize+1))
	if err != nil {
		return "", fmt.Errorf("cannot read the public key: %w", err)
	}

	key := string(textfile.Decode(b))
	name := phrase.Sanitize(file)
	switch {
	case len(b) > maxKeyFileSize:
		return "", fault.Usagef("%s is not a public key: it is larger than %d bytes", name, maxKeyFileSize)
	case strings.Contains(key, "PRIVATE KEY"): // never send a private key to the plane
		return "", fault.Usagef("%s is a private key", name).WithHint("use the public key, usually %s.pub", name)
	case !isPublicKey(key):
		return "", fault.Usagef("%s is not an SSH public key", name).WithHint("it must contain a line such as ssh-ed25519 AAAA…")
	case signerfile.CountPublicKeys(key) > 1:
		return "", fault.Usagef("%s contains more than one key", name).WithHint("put each key in a separate file")
	}

	return key, nil
}

// isPublicKey reports whether the text looks like an authorized_keys line. Full parsing is left to the plane.
func isPublicKey(text string) bool {
	words := strings.Fields(text)
	for i := 1; i < len(words); i++ {
		// The key data starts with a 4-byte length, followed by the name of the key type.
		if b, err := base64.StdEncoding.DecodeString(words[i]); err == nil && len(b) > 4 && bytes.HasPrefix(b[4:], []byte(words[i-1])) {
			return true
		}
	}
	return false
}
