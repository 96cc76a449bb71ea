package file

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
)

func TestGroupSize(t *testing.T) {
	var many strings.Builder
	for i := range wire.MaxTreeMembers + 1 {
		fmt.Fprintln(&many, i)
	}

	for _, c := range []struct {
		name, sources string
		want          int
	}{
		{"several directories", "a x/b /y/c/", 3},
		{"another machine", "box:a box:b other:c", 2},
		{"contents first", "x/. a b", 1},
		{"contents later", "a b x/.", 2},
		{"names that differ in case", "a b x/A", 2},
		{"an unfinished copy", "a b unfinished", 2},
		{"too many", many.String(), wire.MaxTreeMembers},
	} {
		t.Run(c.name, func(t *testing.T) {
			var transfers []*transfer
			for word := range strings.FieldsSeq(c.sources) {
				transfers = append(transfers, &transfer{src: copyEndpoint{copyArg: parseCopyArg(word)}, isResuming: word == "unfinished"})
			}
			if got := groupablePrefixLen(transfers); got != c.want {
				t.Errorf("got %d, want %d", got, c.want)
			}
		})
	}
}

func TestRewindKeepsWhatWasFlushed(t *testing.T) {
	group := &transfer{}
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		group.groupItems = append(group.groupItems, &transfer{src: copyEndpoint{copyArg: copyArg{path: name}, resolvedPath: name}})
	}

	for _, attempt := range []struct {
		name, next string
		problems   int64
		items      int
		kept       int64 // files, and also problems
	}{
		{"no checkpoint", "", 0, 5, 0},
		{"unknown member", "other", 1, 5, 0},
		{"first checkpoint", "c", 1, 3, 1},
		{"omitted member", "b", 1, 3, 1},
		{"unreported problems", "e", 3, 3, 1},
		{"second checkpoint", "e", 1, 1, 2},
	} {
		group.failedCount += 2
		group.problems = append(group.problems, wire.CopyProblem{}, wire.CopyProblem{})
		group.setCheckpoint(filecopy.Checkpoint{NextItem: attempt.next, Totals: filecopy.Result{Files: 1}, ProblemCount: attempt.problems})
		group.resetToCheckpoint()

		var got wire.CopyResult
		group.addToSummary(&got, filecopy.Result{})
		if len(group.groupItems) != attempt.items || got.Files != attempt.kept || got.Failed != attempt.kept || len(got.Problems) != int(attempt.kept) {
			t.Errorf("%s: got %d members and %+v", attempt.name, len(group.groupItems), got)
		}
	}
}

func TestRetryWaitsForCheckpoint(t *testing.T) {
	refusal := func(code string) error { return agentclient.ErrorFromDetail(wire.ErrorDetail{Code: code}) }

	for _, c := range []struct {
		name            string
		err             error
		starts, givesUp bool
	}{
		{"still disconnected", io.ErrUnexpectedEOF, false, false},
		{"still flushing", refusal(wire.CodeBusy), false, false},
		{"older agent", refusal(wire.CodeBadRequest), true, false},
		{"no permission", refusal(wire.CodeForbidden), false, true},
	} {
		err := checkpointFetchError(c.err)
		if (err == nil) != c.starts || (permanentErrorOrNil(err) != nil) != c.givesUp {
			t.Errorf("%s: got %v", c.name, err)
		}
	}
}
