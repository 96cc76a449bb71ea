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
	stranger := memoryKey{newPerson(t, "stranger")}
	filler := strings.Repeat("x", 240<<10) + "\n"

	genuine := dana.accepted.Chain.listsInForce.CurrentList.File
	for name, test := range map[string]struct {
		file   func(i int) teamlist.SignedFile
		budget int
	}{
		"unsigned":      {file: func(int) teamlist.SignedFile { return teamlist.SignedFile(filler) }},
		"padded copies": {file: func(i int) teamlist.SignedFile { return slices.Concat(genuine, []byte(filler[:i<<10])) }},
		"signed by a stranger": {budget: listsBudget, file: func(i int) teamlist.SignedFile {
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

			r := &dirReader{dir: dir, previousState: &AcceptedState{}, nextState: &AcceptedState{}}
			lists := r.readChainLists(&View{TrustAnchor: string(mo.accepted.View.Chain.CurrentListPin)}).files
			if held := len(slices.Concat(lists...)); held > test.budget+2*maxSignatureBytes {
				t.Errorf("the reader holds %d bytes", held)
			}
			if pinnedList(lists, string(genuine.TextDigest())) == nil {
				t.Error("the files have displaced the team's list")
			}
		})
	}
}

func TestExhaustedBudgetBlocksNoRemoval(t *testing.T) { // R46
	dana, ada, mo := newTeam(t)
	ada.editList(true, removing(dana.person))
	before := ada.accepted
	ada.editList(true, removing(mo.person))

	roster := &before.View.MemberList.Roster
	for name, test := range map[string]struct {
		previous *AcceptedState
		usedUp   []string
	}{
		"a new computer":                       {&AcceptedState{}, []string{mo.fingerprint()}},
		"accepted lists of a key without room": {before, []string{mo.fingerprint(), dana.fingerprint()}},
	} {
		budget := newMemoryBudget(0, roster, fullKeyPredicate(roster))
		budget.fullKeyBytesLeft = 0
		for _, key := range test.usedUp {
			budget.reservedBytesByKey[key] = 0
		}

		r := &dirReader{dir: ada.dir, previousState: test.previous, nextState: &AcceptedState{}}
		if lists := r.readSignedFiles(ListsDir, isChainListName, budget); len(lists.files) != 4 {
			t.Errorf("%s: got only %q", name, lists.names)
		}

		again, err := teamlist.Sign(before.Chain.listsInForce.CurrentList.File.SignedText(), memoryKey{mo.Signer})
		must(t, err)
		if budget.charge(again, mo.fingerprint()) == nil {
			t.Errorf("%s: a key has exceeded its share", name)
		}
	}
}
