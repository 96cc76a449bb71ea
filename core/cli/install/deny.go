package install

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/text/phrase"
)

func denyCommand(b installenv.Build) *command.Command {
	return &command.Command{
		Name:      "deny",
		ArgsUsage: "CODE",
		Summary:   "refuse the machine that shows CODE",
		MinArgs:   1,
		MaxArgs:   1,
		Flags:     command.JSONFlags(false),
		Run:       factory.AdaptRun(installenv.WithEnv(b, runDeny)),
	}
}

func runDeny(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	if normalizeImageRequestCode(c.Arg(0)) != "" {
		return fault.Usagef("cannot deny a machine started from an image: it would request approval again").
			WithHint("leave it waiting, or run: fleet image retire IMAGE")
	}

	code, err := parseCode(c.Arg(0))
	if err != nil {
		return err
	}

	_, client, err := e.Call.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	did, err := client.DenyEnrollment(ctx, code.LookupPart)
	return c.PrintResult(phrase.WithMachineRef(did.Machine, did.Name, did), err, func() error {
		_, err := c.Stdout.Printf("denied; the machine reported: %s\n", describeEnrollReport(did.Report))
		return err
	})
}
