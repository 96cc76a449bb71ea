package kvstore

import (
	"testing"
)

// The stores test the expiry itself with a shorter period.
func TestTombstonesLastAsDocumented(t *testing.T) { // R23
	if days := TombstoneTTL.Hours() / 24; days != 400 {
		t.Errorf("tombstones last %v days, want 400", days)
	}
}
