package cli

import (
	"context"
	"os"
	"os/user"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/setup"
)

// otherPinNote follows each printed login. planed cannot know which certificate a client will see.
const otherPinNote = "  if a proxy or --tls-cert presents a public certificate, use --ca-pin system instead"

type initOptions struct {
	url        string
	owner      string
	rootKeyOut string
}

func initCommand() *command.Command {
	var opts initOptions
	return &command.Command{
		Name:    "init",
		Summary: "create the data directory of a plane",
		Help: "This creates the certificate authority, the store, and an invitation for the first owner.\n" +
			"The root key is only needed to replace the intermediate certificate, so move it to a safe\n" +
			"place off this host. If init was interrupted, run it again with the same options.",
		Flags: append(command.JSONFlags(false), requiredDataFlag(),
			command.String(&opts.url, "url", "", "`URL` at which machines and users reach the plane: https://HOST[:PORT]"),
			command.String(&opts.owner, "owner", "", "`NAME` of the first owner (default: your login name)"),
			command.String(&opts.rootKeyOut, "root-key-out", "", "write the root key to `FILE` (default: root.key in the data directory)"),
		),
		Run: func(ctx context.Context, c *command.Call) error { return runInit(ctx, c, opts) },
	}
}

func runInit(ctx context.Context, c *command.Call, opts initOptions) error {
	dir := dataFlagValue(c)
	switch {
	case dir == "":
		return fault.Usagef("--data DIR is missing").WithHint("planed init --data DIR --url https://HOST:PORT")
	case opts.url == "":
		return fault.Usagef("--url URL is missing").WithHint("planed init --data %s --url https://HOST:PORT", command.Quote(dir))
	}

	url, err := wire.NormalizePlaneURL(opts.url)
	if err != nil {
		return fault.Usagef("--url: %s", err)
	}

	owner := opts.owner
	if owner == "" {
		owner = defaultOwnerName()
	}

	if err := wire.CheckName(owner); err != nil {
		return fault.Usagef("--owner: %s", err)
	}

	made, err := datadir.Init(ctx, datadir.InitOptions{Dir: dir, URL: url, Owner: owner, RootKeyPath: opts.rootKeyOut, Now: time.Now()})
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.PrintJSON(wire.PlaneInitResult{Schema: wire.SchemaPlane, URL: url, CAPin: made.Plane.CAPin, InviteFile: made.InvitationPath})
	}

	c.Stdout.Printf("url         %s\nca_pin      %s\ninvite_file %s\nroot_key    %s\n", url, made.Plane.CAPin, made.InvitationPath, made.RootKeyPath)
	c.Notef("\nMove the root key off this host: %s", made.RootKeyPath)
	c.Notef("Start the plane: planed serve --data %s", command.Quote(dir))
	if dir == setup.PlaneDir {
		c.Notef("  or as a service: systemctl enable --now planed")
	}

	c.Notef("Log in:          fleet login %s --ca-pin %s --invite-file %s", command.Quote(url), made.Plane.CAPin, command.Quote(made.InvitationPath))
	c.Notef("%s", otherPinNote)
	return nil
}

// defaultOwnerName returns the current user's name, or "owner" if that is not a valid name for a person.
func defaultOwnerName() string {
	if u, err := user.Current(); err == nil && wire.CheckName(u.Username) == nil {
		return u.Username
	}
	if n := os.Getenv("USER"); wire.CheckName(n) == nil {
		return n
	}
	return "owner"
}
