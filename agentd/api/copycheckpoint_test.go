package api

import (
	"strconv"
	"testing"

	"fleet.example/fleet/core/protocol/filecopy"
)

func TestCheckpointsKeepRecentCopies(t *testing.T) {
	var c checkpointCache
	for i := range maxCheckpoints + 1 {
		c.set(strconv.Itoa(i), filecopy.Checkpoint{NextItem: "a"})
	}
	c.set("2", filecopy.Checkpoint{NextItem: "b"})
	c.set("single source", filecopy.Checkpoint{})
	c.set("3", filecopy.Checkpoint{})

	for _, row := range []struct{ name, key, want string }{
		{"beyond the limit", "0", ""},
		{"at the limit", "1", "a"},
		{"advanced", "2", "b"},
		{"restarted", "3", ""},
	} {
		if got := c.get(row.key).NextItem; got != row.want {
			t.Errorf("%s: got %q, want %q", row.name, got, row.want)
		}
	}
}
