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

// awaitImageApproval waits for approval as a copy of a disk image. The directory of --image belongs to the first-boot
// service, which removes it when the machine has joined.
func (e *enrollment) awaitImageApproval(
	ctx context.Context, p enroll.ImagePlane, roots string, gate *wire.CredentialGate, installation secret.Text,
) (enroll.ApprovedMachine, error) {
	var files [3][]byte
	for i, name := range []string{"image-key", "serial", "model"} {
		var err error
		if files[i], err = durable.ReadPrivate(filepath.Join(e.opts.firstBootDir, name), 4<<10); err != nil {
			return enroll.ApprovedMachine{}, err
		}
	}

	key, err := join.ParseImageKey(files[0])
	if err != nil {
		return enroll.ApprovedMachine{}, fmt.Errorf("cannot use the key in %s: %w", e.opts.firstBootDir, err)
	}

	rotator, err := plane.New(credential.PlaneConfig{URL: e.planeURL, RootsPEM: roots}, gate, *e.proxy.effectiveSetting())
	if err != nil {
		return enroll.ApprovedMachine{}, err
	}
	defer rotator.Close()

	device := enroll.ImageEnrollment{FirstBootDir: e.opts.firstBootDir, DataDir: e.dirs.Data, ImageKey: key, Plane: p, Rotator: rotator}
	asking, err := device.EnsureRequestSecret()
	if err != nil {
		return enroll.ApprovedMachine{}, err
	}

	audienceKey, err := e.orderAudienceKey()
	if err != nil {
		return enroll.ApprovedMachine{}, err
	}

	keys, err := agent.EnsurePublicKeys(e.dirs.Data, audienceKey)
	if err != nil {
		return enroll.ApprovedMachine{}, err
	}

	r := join.ApprovalRequest{InstallationDigest: installation.Digest(), CredentialDigest: asking.Digest(), PublicKeys: keys,
		SerialNumber: join.SanitizeHardwareText(string(files[1])), HardwareModel: join.SanitizeHardwareText(string(files[2]))}
	if why := volatile.Reason(e.dirs.Data); why != "" {
		r.HardwareModel = join.SanitizeHardwareText(join.InMemoryPrefix + cmp.Or(r.HardwareModel, "unknown model"))
		e.Notef("warning: this installation will be lost at the next reboot: %s", why)
	}

	e.Notef("asking for approval with the serial number %q and the code %s", r.SerialNumber, r.FingerprintCode().RevealGrouped())
	approved, err := device.Join(ctx, asking, r)
	if errors.Is(err, enroll.ErrKeysTaken) {
		return approved, fmt.Errorf("%w; this machine will try again with new keys", err)
	}

	return approved, err
}
