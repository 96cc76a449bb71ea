package agentclient

import (
	"bytes"
	"testing"

	"fleet.example/fleet/core/protocol/wire/frame"
)

func TestOnlyProgramThatStartsSessionSaysSo(t *testing.T) {
	for _, row := range []struct {
		name   string
		change func(*sessionFollower)
		want   bool
	}{
		{"a program starts", func(*sessionFollower) {}, true},
		{"it reconnects", func(f *sessionFollower) { f.reconnected = true }, true},
		{"a user starts", func(f *sessionFollower) { f.IsWatchedByUser = true }, false},
		{"a program joins", func(f *sessionFollower) { f.joinsExisting = true }, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			f := newFollower(Attachment{}, 0)
			row.change(f)

			var request frame.AttachRequest
			_, payload, err := frame.NewReader(bytes.NewReader(f.attachFrame(0))).Next()
			if err != nil || frame.ParseJSON(payload, &request) != nil || request.IsStartingProgram != row.want {
				t.Errorf("got %s and error %v, want starting_program %t", payload, err, row.want)
			}
		})
	}
}
