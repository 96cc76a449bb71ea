package collection

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestNext(t *testing.T) { // R62
	now := time.Unix(1e9, 0)
	in := func(state string) Status { return Status{State: state} }
	ended := func(ago time.Duration, earlier int) Status {
		at := &wire.Time{Time: now.Add(-ago)}
		return Status{State: wire.OrderDone, Exit: new(0), StartedAt: at, EndedAt: at, Earlier: earlier}
	}
	failed := ended(0, 0)
	failed.Exit = new(1)
	missing := &Upload{IsMissing: true}

	for _, tc := range []struct {
		name    string
		pending Order
		order   Status
		upload  *Upload
		want    Step
		failure string
	}{
		{"waiting", Order{}, in(wire.OrderWaiting), nil, AskAgain, ""},
		{"running", Order{}, in(wire.OrderRunning), nil, Wait, ""},
		{"refused between runs", Order{}, in(wire.OrderRefused), nil, Forget, "refused"},
		{"refused in this run", Order{}, Status{OrderRecord: in(wire.OrderRefused).OrderRecord, IsWatched: true}, nil, Forget, ""},
		{"done", Order{}, ended(0, 0), nil, Download, ""},
		{"command succeeded", Order{OwesResult: true}, ended(0, 0), nil, Download, ""},
		{"command failed", Order{OwesResult: true}, failed, nil, Download, "the command"},
		{"failure was reported", Order{}, failed, nil, Download, ""},
		{"for another key", Order{}, ended(0, 0), &Upload{IsForOtherKey: true}, Forget, "asked again"},
		{"deleted", Order{}, ended(0, 0), &Upload{IsDeleted: true}, Forget, ""},
		{"slow", Order{}, ended(time.Minute, 0), missing, Wait, ""},
		{"stuck", Order{}, ended(20*time.Minute, 0), missing, AskAgain, "no progress"},
		{"stuck again", Order{}, ended(20*time.Minute, 1), missing, Wait, "no progress"},
		{"stuck and superseded", Order{IsSuperseded: true}, ended(time.Hour, 0), missing, AskAgain, ""},
		{"advancing", Order{Pieces: 1}, ended(time.Hour, 0), &Upload{IsMissing: true, Pieces: 2}, Wait, ""},
		{"slow in a bucket", Order{}, ended(time.Hour, 0), &Upload{IsMissing: true, InBucket: true}, Wait, ""},
		{"absent", Order{}, ended(time.Hour, 0), &Upload{IsMissing: true, IsMachineAbsent: true}, Wait, ""},
		{"absent for days", Order{}, ended(48*time.Hour, 0), &Upload{IsMissing: true, IsMachineAbsent: true}, AskAgain, ""},
		{"damaged", Order{}, ended(time.Hour, 0), &Upload{Err: errors.New("damaged")}, AskAgain, "damaged"},
		{"full disk", Order{}, ended(time.Hour, 0), &Upload{Err: syscall.ENOSPC}, Wait, "no space"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			got := Next(tc.pending, tc.order, tc.upload, now)
			if got.Step != tc.want || (got.Failure == nil) != (tc.failure == "") || (got.Failure != nil && !strings.Contains(got.Failure.Error(), tc.failure)) {
				t.Errorf("got %+v, want step %d and the failure %q", got, tc.want, tc.failure)
			}
		})
	}
}

func TestPlanDirMoves(t *testing.T) {
	for _, tc := range []struct {
		name     string
		owner    dirOwner
		hasFiles bool
		want     []dirMove
	}{
		{"another name", dirOwner{"old", "fen", false}, false, []dirMove{{"new", "moor", false}}},
		{"renamed owner", dirOwner{"old", "moor", false}, false, []dirMove{{"old", "old", false}, {"new", "moor", false}}},
		{"reinstalled", dirOwner{"old", "moor", true}, false, []dirMove{{"old", "old", true}, {"new", "moor", false}}},
		{"takes a deleted name", dirOwner{"old", "moor", true}, true, []dirMove{{"old", "old", false}, {"new", "moor", false}}},
		{"other case", dirOwner{"old", "Moor", false}, false, []dirMove{{"new", "new", false}}},
		{"other case, deleted", dirOwner{"old", "Moor", true}, false, []dirMove{{"old", "old", false}, {"new", "moor", false}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := planDirMoves("new", "moor", tc.hasFiles, []dirOwner{tc.owner}); !slices.Equal(got, tc.want) {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}
