package bolt

import (
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func TestChangesAreFlushedBeforeResponse(t *testing.T) { // R26, R55
	flushtest.Run(t, func(disk *flushtest.Disk) {
		path := filepath.Join(t.TempDir(), "plane.db")
		s := open(t, path, Options{Create: true, FlushInterval: time.Hour})
		disk.Watch(filepath.Dir(path))

		// A receipt for an audit entry that a power cut can take would look like a rollback.
		owner := machine.Requester{AuditActor: "local:test", HasOwnerRole: true}
		key := store.AccessKey{Fingerprint: "mo", Key: "mo"}
		if _, err := s.ChangePerson(t.Context(), store.PersonChange{
			By:         owner,
			At:         time.Now(),
			PersonName: "mo",
			Role:       wire.RoleOwner,
			AccessKeys: []store.AccessKey{key},
		}); err != nil {
			t.Fatal(err)
		}
		disk.Require(path)

		s.RecordRetiringUseByPath(wire.MaterialGate, wire.PathEnroll, time.Now())
		if err := s.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		disk.Require(path)
	})
}
