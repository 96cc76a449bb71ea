package certificate

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/contrib/test/flushtest"
)

func TestKeysAreFlushed(t *testing.T) { // R21, R27
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		s := Open(credential.Dir(dir), func() string { return machine })
		stage := func() error {
			_, err := s.EnsureStagedKey(time.Now())
			return err
		}

		dropStaged := func() error { return s.retire(next) }

		for i, step := range []func() error{stage, s.PromoteNext, s.RetireCurrent, stage, dropStaged} {
			if err := errors.Join(step(), disk.Check(dir)); err != nil {
				t.Errorf("step %d: %v", i, err)
			}
		}
	})
}
