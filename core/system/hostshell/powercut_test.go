package hostshell

import (
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
)

func TestScriptsFlushTheirChanges(t *testing.T) { // R1, R6
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		if _, err := StdoutOrError(Local{}.Run(t.Context(), Script{
			Body:        ReplaceFileScript,
			Args:        []string{dir + "/file", "0600", "077"},
			InlineStdin: []byte("text"),
		})); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir + "/file")

		if _, err := StdoutOrError(Local{}.Run(t.Context(), Script{Body: removeScript, Args: []string{dir + "/file"}})); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir)
	})
}
