package cli

import (
	"context"
	"fmt"
	"path/filepath"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
)

// askAsCopy waits for approval as a copy of a disk image. The directory of --image belongs to the first-boot service, which
// removes it when the machine has joined.
func (e *enrolling) askAsCopy(ctx context.Context, p enroll.ImagePlane, installation secret.Text) (enroll.Approved, error) {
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
	credential, err := enroll.FutureCredential(filepath.Join(e.opts.image, "credential"))
	if err != nil {
		return enroll.Approved{}, err
	}
	address, err := e.orderAddress()
	if err != nil {
		return enroll.Approved{}, err
	}
	keys, err := agent.OwnKeys(e.dirs.Data, address)
	if err != nil {
		return enroll.Approved{}, err
	}
	r := join.Request{Installation: installation.Digest(), Credential: credential.Digest(), Keys: keys,
		Serial: join.Describe(string(files[1])), Model: join.Describe(string(files[2]))}
	e.Notef("asking for approval with the serial number %q and the code %s", r.Serial, r.Code().Reveal())
	return enroll.AwaitAsCopy(ctx, p, key, credential, r)
}
