package artifact

import (
	"context"
	"fmt"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/system/durable"
)

func trustSigningKeyCommand(b installenv.Build) *command.Command {
	return command.WithJSONDone(&command.Command{
		Name:       "trust",
		SkipsSetup: true,
		ArgsUsage:  "PUBLIC-KEY-FILE",
		Summary:    "trust artifacts signed with a key",
		MinArgs:    1,
		MaxArgs:    1,
		Run:        factory.AdaptRun(installenv.WithEnv(b, runTrustSigningKey)),
	})
}

func runTrustSigningKey(_ context.Context, e *installenv.Env, c *factory.Call) error {
	text, err := artifact.ReadFileLimited(c.Arg(0), keyring.MaxFile)
	if err != nil {
		return fmt.Errorf("cannot read the key: %w", err)
	}

	add, err := artifact.ParseSigners(text)
	if err != nil {
		return fault.Usagef("%s: %s", c.Arg(0), err)
	}
	if len(add) == 0 {
		return fault.Usagef("%s contains no public key", c.Arg(0))
	}

	have, err := artifact.LoadSigners(e.ArtifactSignersFile())
	if err != nil {
		return err
	}

	for _, k := range add {
		have = have.Add(k)
		c.Stdout.Printf("trusted for artifacts: %s %s\n", k.Type(), ssh.FingerprintSHA256(k))
	}

	return durable.WriteFile(e.ArtifactSignersFile(), have.Format(), 0o600)
}
