package release

import (
	"slices"
	"testing"
	"time"
)

func TestFirstUploadThatWasCutOffGoesAfterADay(t *testing.T) {
	now := time.Now()
	old := object{name: "old", kind: kindFiles, number: now.Add(-unfinishedFor - time.Minute).UnixMilli()}
	running := object{name: "running", kind: kindFiles, number: now.Add(-time.Hour).UnixMilli()}
	b, r := &Book{now: func() time.Time { return now }}, &Release{Name: "till", shelved: []object{old, running}}
	kept, err := b.needed(t.Context(), r)
	if got := b.unneeded(r, kept); err != nil || !slices.Equal(got, []object{old}) {
		t.Errorf("these objects go: %v, %v", got, err)
	}
}
