package artifact

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

func (opts *bundleOptions) checkImageFlags(p *localstate.Plane) error {
	switch {
	case opts.imageName == "":
		return nil
	case wire.CheckName(opts.imageName) != nil:
		return fault.Usagef("--image: %s", wire.ErrName)
	case opts.signersFile != "":
		return fault.Usagef("cannot use --signers with --image: an image always uses the team's signers")
	}
	return team.RequireImageSupport(p)
}

// addImageSecretsAndRecord puts the secrets of a new image into a bundle, and records the image for the team.
func addImageSecretsAndRecord(ctx context.Context, c *factory.Call, p *localstate.Plane, name string, b *artifact.Bundle) error {
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	if err := teamautosave.CheckMemberListCurrent(ctx, c, p, client); err != nil {
		return err
	}

	key := join.NewImageKey()
	if b.GateTokenFile, err = registerImageJoinToken(ctx, client, name, key); err != nil {
		return fmt.Errorf("cannot get a token for the image: %w", err)
	}

	b.ImageKey = key.Encode()
	return team.AddImage(ctx, factory.TeamDeps(c, p, ""), name, key)
}

// registerImageJoinToken registers a new join token for an image, and returns it in the format of a gate token file. It does so
// even if the plane has no gate token, so that the image keeps working if one is added later.
func registerImageJoinToken(ctx context.Context, client *planeclient.Client, name string, key join.ImageKey) ([]byte, error) {
	public, err := key.Verifier()
	if err != nil {
		return nil, err
	}
	token := secret.New(wire.JoinTokenPrefix)
	err = client.AddImageToken(ctx, wire.ImageTokenRequest{TokenDigest: token.Digest().Hex(), ImageName: name, ImagePublicKey: string(public.PublicSigningKey)})
	return []byte(wire.JoinTokenAsGate(token.Reveal()).FileContent()), err
}
