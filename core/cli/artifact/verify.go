package artifact

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/invocation/factory"
)

func verifyCommand(b installenv.Build) *command.Command {
	return &command.Command{
		Name:       "verify",
		SkipsSetup: true,
		ArgsUsage:  "MANIFEST",
		Summary:    "verify an artifact's signature and archive",
		MinArgs:    1,
		MaxArgs:    1,
		Flags:      command.JSONFlags(false),
		Run:        factory.AdaptRun(installenv.WithEnv(b, runVerify)),
	}
}

func runVerify(_ context.Context, e *installenv.Env, c *factory.Call) error {
	signers, err := e.ArtifactSigners()
	if err != nil {
		return err
	}

	a, err := artifact.KindOfFileName(c.Arg(0)).Open(c.Arg(0), signers)
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.PrintJSON(a.Manifest)
	}

	_, err = c.Stdout.Printf("%s/%s %s\n%s\nsigned by %s\n", a.Manifest.OS, a.Manifest.Arch, a.Manifest.Version, a.ID, a.SignedBy)
	return err
}
