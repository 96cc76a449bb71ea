package outputupload

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/system/durable"
)

// storeObjectAfter is how long an upload runs before its object is stored. A fast connection thus causes no writes.
const storeObjectAfter = 2 * time.Second

func (j *job) sealedPath() string { return filepath.Join(j.sessionDir, shim.SealedFile) }

// loadOrSeal returns the bytes of an object. Each sealing gives other bytes, and an upload can continue only with the same
// ones, so it prefers those of an earlier attempt. Their HMAC shows that they are whole, and belong to this object.
func (j *job) loadOrSeal(o depot.Object, body []byte, last bool) (data []byte, kept bool, err error) {
	if data, err := durable.ReadPrivate(j.sealedPath(), depot.MaxObjectBytes); err == nil && o.HasValidMAC(data) {
		return data, true, nil
	}
	data, err = o.SealSigned(j.signer(), j.checkpoint.Depot.Readers, body, last)
	return data, false, err
}

func (j *job) signer() depot.MachineSigner {
	by := depot.MachineSigner{Machine: j.checkpoint.MachineID}
	if j.SigningKey != nil {
		by.Key = j.SigningKey()
	}
	return by
}

// putAndSaveIfSlow sends an object, and stores it for the next attempt if the upload is slow or fails.
func (j *job) putAndSaveIfSlow(ctx context.Context, o depot.Object, data []byte) error {
	result := make(chan error, 1)
	go func() { result <- j.storage.Put(ctx, o, data) }()
	keep := func() { os.WriteFile(j.sealedPath(), data, 0o600) } // without the file, the object begins again
	select {
	case err := <-result:
		if err != nil {
			keep()
		}
		return err
	case <-time.After(storeObjectAfter):
		keep()
		return <-result
	}
}
