package shim

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestEarlyAndLaterOutputIsFlushedWithinASecond(t *testing.T) { // R47
	flushtest.Run(t, func(disk *flushtest.Disk) {
		synctest.Test(t, func(t *testing.T) {
			dir := disk.Watch(t.TempDir())
			s := newLimitedTestSession(t, dir)
			defer s.spool.Close()

			s.cfg.SessionDir = dir
			s.cfg.CarrierPath = "carrier"
			if err := PersistAsUnfinished(dir, &Config{}); err != nil {
				t.Fatal(err)
			}

			wantFlushed := func(which string) {
				synctest.Sleep(time.Second)
				if err := disk.Check(dir); err != nil {
					t.Errorf("%s output: %v", which, err)
				}
			}

			s.print(t, "early")
			go s.flushOutputLoop(t.Context().Done())
			wantFlushed("early")

			s.print(t, "later")
			wantFlushed("later")
		})
	})
}
