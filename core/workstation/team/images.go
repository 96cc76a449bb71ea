package team

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Image is a disk image of the team.
type Image struct {
	teamdir.Image
	// RequestDecrypter decrypts the join requests of machines that boot from the image. It is nil if this workstation does not
	// have the team key that protects the image's secret.
	RequestDecrypter *join.ImageVerifier
}

// RequireImageSupport returns an error unless the plane has a team that can record images.
func RequireImageSupport(p *localstate.Plane) error {
	return p.Team().Mode().RequireChain("a disk image")
}

// Images returns the team's images, the oldest first.
func Images(ctx context.Context, deps Deps) ([]Image, error) {
	if err := RequireImageSupport(deps.Plane); err != nil {
		return nil, err
	}

	editor, err := OpenEditor(ctx, deps)
	if err != nil {
		return nil, err
	}
	defer editor.Close()

	var images []Image
	for _, record := range editor.images() {
		image := Image{Image: record}
		if opener, fits := record.DecryptSecret(editor.TeamKeys); fits {
			image.RequestDecrypter = &opener
		}
		images = append(images, image)
	}

	return images, nil
}

func (e *Editor) images() []teamdir.Image {
	return slices.SortedFunc(maps.Values(e.Accepted.Chain.Images), func(a, b teamdir.Image) int {
		return cmp.Or(a.MadeAt.Compare(b.MadeAt), cmp.Compare(a.SigningKey, b.SigningKey))
	})
}

// DecryptJoinRequest decrypts the join request of a machine that booted from one of the images, and returns it with that
// image. It returns false if no image's secret decrypts it.
func DecryptJoinRequest(images []Image, sealed []byte) (join.ApprovalRequest, Image, bool) {
	for _, image := range slices.Backward(images) {
		if image.RequestDecrypter == nil {
			continue
		}
		if r, err := image.RequestDecrypter.OpenAndVerifyRequest(sealed); err == nil {
			return r, image, true
		}
	}
	return join.ApprovalRequest{}, Image{}, false
}

// HasImages reports whether the plane has a team that has ever recorded an image.
func HasImages(p *localstate.Plane) bool {
	if !p.Team().Mode().HasChain() {
		return false
	}
	_, err := os.Stat(filepath.Join(p.Team().Dir, teamdir.ImagesDir))
	return err == nil
}

// CountImageJoinRequests returns how many machines that booted from the team's images are waiting for approval. It ignores
// retired images, and returns 0 on any error.
func CountImageJoinRequests(ctx context.Context, deps Deps, client *planeclient.Client) int {
	if !HasImages(deps.Plane) {
		return 0
	}

	requests, err := client.PendingImageRequests(ctx)
	if err != nil || len(requests.SealedIdentities) == 0 {
		return 0
	}

	images, err := Images(ctx, deps)
	if err != nil {
		return 0
	}

	waiting := map[join.ApprovalRequest]bool{} // count each request once, because anyone can replay one
	for _, sealed := range requests.SealedIdentities {
		if request, image, opened := DecryptJoinRequest(images, sealed); opened && !image.Retired {
			waiting[request] = true
		}
	}

	return len(waiting)
}

// AddImage records a new image in the team's directory. The caller must have checked RequireImageSupport.
func AddImage(ctx context.Context, deps Deps, name string, key join.ImageKey) error {
	public, err := key.Verifier()
	if err != nil {
		return err
	}

	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	if err := editor.AddImage(name, editor.signingMember.Name, public, time.Now()); err != nil {
		return err
	}

	return editor.reloadAndApplyView(ctx)
}

// RetireImages retires every image with this name, and returns how many were not already retired.
func RetireImages(ctx context.Context, deps Deps, name string) (int, error) {
	if err := RequireImageSupport(deps.Plane); err != nil {
		return 0, err
	}

	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return 0, err
	}
	defer editor.Close()

	images := slices.DeleteFunc(editor.images(), func(i teamdir.Image) bool { return i.Name != name })
	if len(images) == 0 {
		return 0, fault.New(fault.NotFound, wire.CodeNotFound, "the team has no image named %q", name).WithSteps(remedy.Inspect("", "image", "ls"))
	}

	images = slices.DeleteFunc(images, func(i teamdir.Image) bool { return i.Retired })
	if len(images) == 0 {
		return 0, nil
	}

	if err := editor.RetireImages(images); err != nil {
		return 0, err
	}

	return len(images), editor.reloadAndApplyView(ctx)
}

// RevokeJoinTokens revokes the join tokens of all images with this name, and returns how many it revoked.
func RevokeJoinTokens(ctx context.Context, client *planeclient.Client, name string) (ended int, err error) {
	tokens, err := client.JoinTokens(ctx)
	if err != nil {
		return 0, err
	}

	for _, token := range tokens.Images {
		if token.ImageName != name {
			continue
		}
		if err := client.RevokeImageToken(ctx, token.TokenDigest); err != nil {
			return ended, err
		}
		ended++
	}

	return ended, nil
}
