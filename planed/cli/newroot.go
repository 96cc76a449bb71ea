package cli

import (
	"context"
	"path/filepath"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
)

const schemaNewRoot = "fleet.plane-new-root/v1"

// newRootDoc is the document fleet.plane-new-root/v1. It describes a root that is ready for `fleet rotate ca`.
type newRootDoc struct {
	Schema      string         `json:"schema"`
	Root        certificateDoc `json:"root"`     // the new root certificate
	RootKeyPath string         `json:"root_key"` // path of the key file
}

type newRootOptions struct {
	rootKeyOut string
}

func newRootCommand() *command.Command {
	var opts newRootOptions
	return &command.Command{
		Name: "new-root", Summary: "create a new root certificate for fleet rotate ca",
		Help: "The new root also certifies the current intermediate. After the next SIGHUP, the certificate\n" +
			"of the plane can be verified with either root. fleet rotate ca --to PIN then distributes the\n" +
			"new root to the machines and retires the old one. Move the new root key off this host.",
		Flags: append(command.JSONFlags(false), dataFlag(),
			command.String(&opts.rootKeyOut, "root-key-out", "", "write the key of the new root to `FILE` (default: root.next.key in the data directory)")),
		Run: func(_ context.Context, c *command.Call) error {
			dir, err := dataDir(c)
			if err != nil {
				return err
			}

			file := opts.rootKeyOut
			if file == "" {
				file = filepath.Join(dir, datadir.FileNextRootKey)
			}

			if file, err = filepath.Abs(file); err != nil {
				return err
			}

			root, err := datadir.CreateNextRoot(dir, file, time.Now())
			if err != nil {
				return err
			}
			if c.WantsJSON() {
				return c.PrintJSON(newRootDoc{schemaNewRoot, newCertificateDoc(root, rootRenewalMargin), file})
			}

			c.Stdout.Printf("%s\n", ca.Pin(root))
			c.Notef("Move the root key off this host: %s", file)
			c.Notef("Send SIGHUP to the running plane, then run: fleet rotate ca --to %s", ca.Pin(root))
			return nil
		},
	}
}
