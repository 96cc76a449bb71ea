package artifact

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/teamcall"
)

func (opts *bundleOptions) checkImage(p *operator.Plane) error {
	switch {
	case opts.image == "":
		return nil
	case wire.CheckName(opts.image) != nil:
		return fault.Usagef("--image: %s", wire.ErrName)
	case opts.signersFile != "":
		return fault.Usagef("--image and --signers exclude each other, because the signers of an image are those of the team")
	}
	return team.RequireImages(p)
}

// addImage puts the secrets of a new image into a bundle, and records the image for the team.
func addImage(ctx context.Context, c *command.Call, p *operator.Plane, name string, b *artifact.Bundle) error {
	_, client, err := operator.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	waiting, err := client.ImageRequests(ctx)
	if err != nil {
		return err
	}
	if waiting.Gated {
		if b.Gate, err = gateFile(ctx, keyring.Admitter{Client: client, Call: c, Plane: p}); err != nil {
			return fmt.Errorf("cannot get the gate token for the image: %w", err)
		}
	}
	key := join.NewImageKey()
	b.ImageKey = key.Encode()
	return team.AddImage(ctx, teamcall.Session(c, p, ""), name, key)
}

// gateFile returns the gate token as a file has it. The plane hands it out only with an admission, so that the audit log
// names the person, and --require-touch applies. Nobody has the credential of this admission.
func gateFile(ctx context.Context, plane keyring.Admitter) ([]byte, error) {
	unknown := secret.New("").Digest().Hex()
	answer, err := plane.Admit(ctx, wire.AdmitRequest{InstallationDigest: unknown, CredentialDigest: unknown, Name: "gate-token-for-image", ExpiresS: 1})
	if err != nil {
		return nil, err
	}
	if _, err := plane.Delete(ctx, answer.Machine); err != nil || answer.Gate == nil {
		return nil, err
	}
	return fmt.Appendf(nil, "%d %s\n", answer.Gate.Version, answer.Gate.Value), answer.Gate.Check()
}
