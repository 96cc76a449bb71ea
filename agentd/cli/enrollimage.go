package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/volatile"
)

// awaitImageApproval waits for approval as a copy of a disk image. The directory of --image belongs to the first-boot service, which
// removes it when the machine has joined.
func (e *enrollment) awaitImageApproval(
	ctx context.Context, p enroll.ImagePlane, roots string, gate *wire.CredentialGate, installation secret.Text,
) (enroll.Approved, error) {
	var files [3][]byte
	for i, name := range []string{"image-key", "serial", "model"} {
		var err error
		if files[i], err = durable.ReadPrivate(filepath.Join(e.opts.image, name), 4<<10); err != nil {
			return enroll.Approved{}, err
		}
	}

	key, err := join.ParseImageKey(files[0])
	if err != nil {
		return enroll.Approved{}, fmt.Errorf("cannot use the key in %s: %w", e.opts.image, err)
	}

	rotator, err := plane.New(credential.Plane{URL: e.planeURL, RootsPEM: roots}, gate, *e.proxy.effectiveSetting())
	if err != nil {
		return enroll.Approved{}, err
	}
	defer rotator.Close()

	device := enroll.ImageCopy{FirstBootDir: e.opts.image, DataDir: e.dirs.Data, Key: key, Plane: p, Rotator: rotator}
	asking, err := device.Credential()
	if err != nil {
		return enroll.Approved{}, err
	}

	audienceKey, err := e.orderAudienceKey()
	if err != nil {
		return enroll.Approved{}, err
	}

	keys, err := agent.PublicKeys(e.dirs.Data, audienceKey)
	if err != nil {
		return enroll.Approved{}, err
	}

	r := join.Request{Installation: installation.Digest(), Credential: asking.Digest(), Keys: keys,
		Serial: join.SanitizeDescription(string(files[1])), Model: join.SanitizeDescription(string(files[2]))}
	if why := volatile.Reason(e.dirs.Data); why != "" {
		r.Model = join.SanitizeDescription(join.InMemoryPrefix + cmp.Or(r.Model, "unknown model"))
		e.Notef("warning: this installation will be lost at the next reboot: %s", why)
	}

	e.Notef("asking for approval with the serial number %q and the code %s", r.Serial, r.Code().Reveal())
	approved, err := device.Join(ctx, asking, r)
	if errors.Is(err, enroll.ErrKeysTaken) {
		return approved, fmt.Errorf("%w; this machine will try again with new keys", err)
	}

	return approved, err
}
