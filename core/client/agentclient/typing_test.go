package agentclient

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

func TestKeyAfterSleepNeedsNewConnection(t *testing.T) { // R34
	night := func(*stallDetector) { time.Sleep(8 * time.Hour) }
	idle := func(*stallDetector) { time.Sleep(frame.HeartbeatInterval) }
	heartbeat := func(w *stallDetector) { w.appendHeartbeat(nil) }
	output, shown := (*stallDetector).recordFrameReceived, (*stallDetector).recordAwaitingFrame
	type events []func(*stallDetector)

	for name, c := range map[string]struct {
		events events
		want   error
	}{
		"idle":                 {events{idle}, nil},
		"stalled":              {events{idle, heartbeat, idle}, nil},
		"long stall":           {events{heartbeat, idle, heartbeat, idle, heartbeat, idle}, nil},
		"asleep, answer due":   {events{heartbeat, night}, errSlept},
		"asleep":               {events{night}, errSlept},
		"awake, no answer yet": {events{night, heartbeat}, errSlept},
		"awake and answered":   {events{night, heartbeat, output, shown}, nil},
		"blocked terminal":     {events{output, night}, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newStallDetector(newFollower(Attachment{Keyboard: &Keyboard{}}, 0))
			for _, event := range c.events {
				event(w)
			}
			if err := w.recordKeystroke(); err != c.want {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		})
	}
}

func TestLeavingReportsPendingCtrlC(t *testing.T) {
	for _, c := range []struct {
		name, sent, waiting        string
		stalled, reported, wasSent bool
	}{
		{name: "waiting", sent: "x", waiting: "\x03", stalled: true, reported: true},
		{name: "sent before the notice", sent: "\x03", stalled: true, reported: true, wasSent: true},
		{name: "both", sent: "\x03", waiting: "\x03", stalled: true, reported: true, wasSent: true},
		{name: "healthy connection", sent: "\x03"},
	} {
		var reported, wasSent bool
		b := newInputBuffer()
		b.keyboard = &Keyboard{OnLeaveWithPendingCtrlC: func(sent bool) { reported, wasSent = true, sent }}
		b.unacked = []byte(c.sent + c.waiting)
		b.sentOffset.Store(int64(len(c.sent)))
		b.setStalled(c.stalled)

		b.reportPendingCtrlC()
		if reported != c.reported || wasSent != c.wasSent {
			t.Errorf("%s: got reported=%t, wasSent=%t", c.name, reported, wasSent)
		}
	}
}

func TestKeysWaitWhileConnectionIsLost(t *testing.T) { // R34
	f := newFollower(Attachment{Keyboard: &Keyboard{OnConnRecovered: func() {}}}, 0)
	w := newStallDetector(f)
	w.state = keyProbed

	w.probeOrReportLost(nil)
	if !f.input.stalled {
		t.Error("keys are still sent after a probe got no response")
	}

	w.recordFrameReceived()
	if f.input.stalled {
		t.Error("keys still wait after the connection recovered")
	}
}
