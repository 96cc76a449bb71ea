package teamdir

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/teamlist"
)

func TestPushedFilesHaveLimitedTotal(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	stranger := ownKey{newPerson(t, "stranger")}
	filler := strings.Repeat("x", 240<<10) + "\n"
	genuine := dana.accepted.Chain.inForce.Head.File
	for name, test := range map[string]struct {
		file func(i int) teamlist.File
		room int
	}{
		"unsigned":      {file: func(int) teamlist.File { return teamlist.File(filler) }},
		"padded copies": {file: func(i int) teamlist.File { return slices.Concat(genuine, []byte(filler[:i<<10])) }},
		"signed by a stranger": {room: listsRoom, file: func(i int) teamlist.File {
			f, err := teamlist.Sign([]byte(filler[i:]), stranger)
			must(t, err)
			return f
		}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := ada.snapshot()
			for i := range 100 {
				must(t, os.WriteFile(filepath.Join(dir, ListsDir, fmt.Sprint("0000-", i)), test.file(i), 0o644))
			}
			r := &reader{dir: dir, next: &Accepted{}}
			lists := r.readChainLists(&View{Anchor: string(mo.accepted.View.Chain.Pin)}).files
			if held := len(slices.Concat(lists...)); held > test.room+2*maxSignature {
				t.Errorf("the reader holds %d bytes", held)
			}
			if pinnedList(lists, string(genuine.Digest())) == nil {
				t.Error("the files have displaced the team's list")
			}
		})
	}
}
