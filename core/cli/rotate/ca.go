package rotate

import (
	"context"
	"fmt"
	"os"
	"strings"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

func cACommand() *command.Command {
	var opts signedOptions
	return &command.Command{
		Name:    "ca",
		Args:    "--to PIN|FILE|system [--leave MACHINE…]",
		Summary: "change the root certificate of the plane on all machines",
		Help: `First run planed ca new-root on the plane's host. It creates a root and prints its pin. After
a SIGHUP, the plane uses a certificate that both roots verify.

fleet signs the new root with your SSH key, because a machine accepts it only from one of its
signers (fleet install --signers). A machine tests a connection that only the new root
verifies. It keeps the old root if that fails.

The steps are those of fleet rotate gate. After the last step, machines and this computer do
not trust the old root. A machine that was offline returns by itself, also after several
rotations. planed ca renew ends that, and refuses while a machine is missing.

--to system moves the machines to a public certificate (planed serve --tls-cert), which the
roots of their systems verify. --to PIN moves them back.

--abort signs the old root again. After the rotation, other people must log in again with the
new pin, which fleet team use does for a team. If --timeout ends first, the exit code is 8.`,
		Flags: command.JSONFlags(true).With(opts.flags("`PIN` of the new root, sha256:HEX, a file with its certificate, or system")...),
		Max:   -1,
		Run:   factory.Run(func(ctx context.Context, c *factory.Call) error { return runCA(ctx, c, opts) }),
	}
}

func runCA(ctx context.Context, c *factory.Call, opts signedOptions) error {
	if err := opts.check(c.Call, wire.MaterialTrust); err != nil {
		return err
	}
	if err := checkNewRoot(opts); err != nil {
		return err
	}
	plane, client, err := c.Factory.Connect()
	if err != nil {
		return err
	}

	warnOfJoinFiles(ctx, c, plane, client, wire.MaterialTrust, opts.rolloutOptions)
	c = silenced(c, opts.quiet)
	mover := &signedMover{material: wire.MaterialTrust, opts: opts, call: c, plane: plane, client: client}
	return runRollout(ctx, c.Call, client, mover, opts.rolloutOptions)
}

// checkNewRoot checks that --to is a pin or an existing file. signedMover.newRoot reads the certificate later.
func checkNewRoot(opts signedOptions) error {
	if !opts.toSet || opts.to == wire.SystemRoots {
		return nil
	}
	if strings.HasPrefix(opts.to, "sha256:") {
		_, err := planeclient.ParsePin(opts.to)
		return err
	}
	if _, err := os.Stat(opts.to); err != nil {
		return fmt.Errorf("cannot read the new root: %w", err)
	}
	return nil
}
