package readiness

import (
	"encoding/json"
	"path/filepath"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// storedFile is the file in the data directory with the vendors' blocking findings, by the name of the probe.
const storedFile = "findings.json"

// vendorBlockers returns the findings with which vendors hold orders.
func vendorBlockers(byProbe map[string][]wire.Blocker) map[string][]wire.Blocker {
	blocks := map[string][]wire.Blocker{}
	for name, found := range byProbe {
		for _, b := range found {
			if b.Blocks() && wire.IsVendorBlockerCode(b.Code) {
				blocks[name] = append(blocks[name], b)
			}
		}
	}
	return blocks
}

// readStoredBlockers returns the stored findings. A damaged file counts as empty.
func readStoredBlockers(data string) map[string][]wire.Blocker {
	var stored map[string][]wire.Blocker
	b, err := durable.ReadPrivate(filepath.Join(data, storedFile), 2*maxOutput)
	if err != nil || json.Unmarshal(b, &stored) != nil {
		return nil
	}
	return vendorBlockers(stored)
}

// storeVendorBlockers writes the findings if they have changed. After a failure, the next run of the probes tries again.
func (k *Keeper) storeVendorBlockers(blocks map[string][]wire.Blocker) {
	if sameFindingsIgnoringNumbers(blocks, k.storedVendorBlockers) {
		return
	}

	file := filepath.Join(k.DataDir, storedFile)
	var err error
	if len(blocks) == 0 { // this works on a full disk
		err = durable.Remove(file)
	} else {
		b, _ := json.Marshal(blocks) // cannot fail for this type
		err = durable.WriteFile(file, b, 0o600)
	}
	if err != nil {
		k.Log.Warn("cannot store the probes' findings", "error", err)
		return
	}

	k.storedVendorBlockers = blocks
}
