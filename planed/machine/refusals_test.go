package machine

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestRotationByAgeSkipsSuspectedClone(t *testing.T) { // R28
	for suspected, want := range map[bool]error{false: nil, true: ErrCloneSuspected} {
		r := Row{CloneSuspected: suspected}
		_, err := r.AddRequest(Requester{HasOwnerRole: true}, Request{Kind: wire.RequestRotate, RotateIfOlderThan: time.Hour}, time.Now())
		if !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestRestoreDoesNotRotateSuspectedClone(t *testing.T) { // R28
	for _, cloned := range []bool{false, true} {
		var r Row
		_, err := r.ReviveCredential(Requester{HasOwnerRole: true}, RestoredCredential{RotatedSinceBackup: true, CloneSuspected: cloned}, time.Now())
		if err != nil || r.PendingRequests.RotateRequestedAt.IsZero() != cloned {
			t.Errorf("cloned %t: got request %v, error %v", cloned, r.PendingRequests.RotateRequestedAt, err)
		}
	}
}

func TestOnlyExactEchoClearsRequest(t *testing.T) { // R16
	at := time.Now()
	for _, off := range []time.Duration{0, -time.Millisecond, time.Millisecond} {
		r, echo := Row{PendingRequests: PendingRequests{LogsRequestedAt: at, ProbeRequestedAt: at, RotateRequestedAt: at}}, at.Add(off)
		want := r.PendingRequests
		if off == 0 {
			want = PendingRequests{}
		}
		r.clearEchoedRequests(wire.Requests{LogsRequestedAt: &echo, ProbeRequestedAt: &echo, RotateRequestedAt: &echo})
		if r.PendingRequests != want {
			t.Errorf("echo off by %v: got %+v", off, r.PendingRequests)
		}
	}
}

func TestUnknownStopReasonCountsAsSignal(t *testing.T) { // R11
	for reported, want := range map[string]string{wire.ReasonReboot: wire.ReasonReboot, "other": wire.ReasonSignal} {
		if got := sanitizeStopReason(reported); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestReportedCodeContainsNoAddress(t *testing.T) { // R18
	for reported, want := range map[string]string{"acme.down": "acme.down", "192.0.2.7": "unnamed"} {
		if got := SanitizeCode(reported); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
