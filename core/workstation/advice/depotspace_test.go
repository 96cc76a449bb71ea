package advice

import (
	"testing"

	"fleet.example/fleet/core/depot"
)

func TestSmallShareNeedsAttentionOnceItRefusesFiles(t *testing.T) {
	const mib = 1 << 20
	for used, want := range map[int64]int{0: 0, 800: 0, 897: 1} {
		share := depot.KeyQuotaUsage{UsedBytes: used * mib, LimitBytes: 2560 * mib, FilesLimitBytes: 900 * mib, DiskLimitBytes: 1000 * mib}
		f := Facts{DepotUsage: &depot.Usage{UsedBytes: used * mib, LimitBytes: 2000 * mib, KeyShares: []depot.KeyQuotaUsage{share}}}
		if got := f.depotSpaceItems(); len(got) != want {
			t.Errorf("%d MiB: got %+v, want %d items", used, got, want)
		}
	}
}

func TestFewInodesNeedAttentionInEmptyDepot(t *testing.T) {
	f := Facts{DepotUsage: &depot.Usage{LimitBytes: 1 << 30, LowOnInodes: true}}
	if got := f.depotSpaceItems(); len(got) != 1 {
		t.Errorf("got %+v, want one item", got)
	}
}
