package people

import (
	"errors"
	"io/fs"
	"path/filepath"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/localstate"
)

// secretOutput is the value of --out, which says where a command writes a new secret.
type secretOutput struct {
	path string // "-" means standard output
}

func (o *secretOutput) flag() command.Flag {
	return command.String(&o.path, "out", "", "new private `FILE` for the secret, or - for standard output")
}

// check rejects an unusable --out before the plane creates the secret, which would otherwise be lost.
func (o secretOutput) check(c *command.Call) error {
	switch {
	case o.path == "":
		return fault.Usagef("--out is missing").WithHint("add --out FILE to write the secret to a new file, or --out - to print it")
	case o.path == "-" && c.WantsJSON():
		return fault.Usagef("--out - and --json cannot both write to standard output")
	case o.path == "-":
		return nil
	case localstate.Exists(o.path):
		return fault.Usagef("%s already exists", o.path).WithHint("--out needs a new file")
	case !localstate.Exists(filepath.Dir(o.path)):
		return fault.Usagef("--out: no such directory: %s", filepath.Dir(o.path))
	}

	return nil
}

// write writes the secret to a new private file, or to standard output.
func (o secretOutput) write(c *command.Call, secret string) error {
	if o.path == "-" {
		_, err := c.Stdout.Println(secret)
		return err
	}
	err := durable.WriteNewFile(o.path, []byte(secret+"\n"), 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fault.Usagef("%s already exists", o.path)
	}
	return err
}
