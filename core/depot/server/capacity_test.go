package server

import (
	"bytes"
	"errors"
	"testing"

	"fleet.example/fleet/core/depot"
)

const mib = 1 << 20

// storeOnDisk returns a store with a limit of 10,000 MiB. The sizes are in MiB, and a negative "free" is unknown.
func storeOnDisk(t *testing.T, used, free int64) *store {
	s, err := openStore(t.TempDir(), 10_000*mib)
	must(t, err)
	s.used.Store(used * mib)
	s.diskFree = func(string) (int64, bool) { return free * mib, free >= 0 }
	return s
}

func TestLimitsFollowDisk(t *testing.T) { // R53
	for _, c := range []struct {
		name          string
		used, free    int64
		files, output limits
	}{
		{"large disk", 0, 50_000, limits{9000, 2250}, limits{10_000, 2500}},
		{"unknown disk", 0, -1, limits{9000, 2250}, limits{10_000, 2500}},
		{"largest headroom", 1000, 5000, limits{5744, 2250}, limits{5872, 2500}},
		{"small disk", 20, 80, limits{90, 45}, limits{95, 50}},
		{"full disk", 100, 0, limits{90, 45}, limits{95, 50}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := storeOnDisk(t, c.used, c.free)
			check := func(what string, got, want limits) {
				if got != (limits{want.depot * mib, want.share * mib}) {
					t.Errorf("%s: got %+v bytes, want %+v MiB", what, got, want)
				}
			}

			check("output", s.limitsInSlot(firstOutput), c.output)
			check("files", s.limitsInSlot(depot.Files+".0"), c.files)
			check("release", s.limitsOnShelf("releases/till/version", 1), c.files)
			check("large record", s.limitsOnShelf("batches/1", maxFromReserve+1), c.files)
			check("small record", s.limitsOnShelf("batches/1", maxFromReserve), limits{9000, c.files.share})
		})
	}
}

func TestConcurrentUploadsLeaveHeadroom(t *testing.T) {
	s := storeOnDisk(t, 85, 15)
	upload := func(meanwhile func(string) error) error {
		return s.receive(bytes.NewReader([]byte{0}), 1, 3*mib, s.filesLimits().depot, meanwhile)
	}
	second := func(string) error { return upload(func(string) error { return nil }) }

	must(t, second(""))
	if err := upload(second); !errors.Is(err, errDepotFull) {
		t.Errorf("got %v, want a full depot", err)
	}

	s.reserve.open()
	must(t, upload(second))
}

func TestSmallerShareTriggersNoPruning(t *testing.T) {
	share := storeOnDisk(t, 40, 60).shareOf("job", 40*mib)
	if share.IsCrowded() || share.Effective().Percent() != 80 {
		t.Errorf("got %+v, want a share that is 80%% full but not crowded", share)
	}
}

func TestUploadInProgressDoesNotLowerCapacity(t *testing.T) {
	s := storeOnDisk(t, 80, 40)
	s.arriving.Store(80 * mib)
	s.spooled.Store(60 * mib)
	if got := s.capacity(); got != 100*mib {
		t.Errorf("got %d bytes, want 100 MiB", got)
	}
}
