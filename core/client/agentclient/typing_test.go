package agentclient

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire/frame"
)

func TestKeyAfterSleepNeedsNewConnection(t *testing.T) { // R34
	night := func(*keyWatch) { time.Sleep(8 * time.Hour) }
	idle := func(*keyWatch) { time.Sleep(frame.Heartbeat) }
	heartbeat := func(w *keyWatch) { w.appendHeartbeat(nil) }
	output, shown := (*keyWatch).noteFrame, (*keyWatch).noteIdle
	type events []func(*keyWatch)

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
			w := newKeyWatch(newFollower(Attachment{Keyboard: &Keyboard{}}, 0))
			for _, event := range c.events {
				event(w)
			}
			if err := w.noteKey(); err != c.want {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		})
	}
}
