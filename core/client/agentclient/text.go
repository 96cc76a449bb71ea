package agentclient

import (
	"context"
	"errors"

	"fleet.example/fleet/core/protocol/wire/frame"
)

// ErrNoText means that the session was started by an agent that cannot make transcripts.
var ErrNoText = errors.New("the session host does not support transcripts")

// Text returns a session's transcript as plain text, and reports whether it goes back to the start of the session.
func (c *Client) Text(ctx context.Context, id string) (text []byte, isWhole bool, err error) {
	s, err := c.Open(ctx, id)
	if err != nil {
		return nil, false, err
	}
	defer context.AfterFunc(ctx, func() { s.Close() })()
	defer s.closeWith(appendLeave(nil))

	if _, err := s.Write(frame.AppendJSON(nil, frame.Attach, frame.AttachRequest{Terminal: true, Tail: true, Text: true})); err != nil {
		return nil, false, err
	}

	for {
		kind, payload, err := s.Next()
		if err != nil {
			return nil, false, err
		}

		switch kind {
		case frame.Attached:
			var attached frame.AttachedAnswer
			if err = frame.ParseJSON(payload, &attached); err == nil && !attached.Text {
				err = ErrNoText
			}
		case frame.Transcript:
			text, err = appendTranscript(text, payload)
		case frame.Skip:
			var gap frame.Skipped
			err := frame.ParseJSON(payload, &gap)
			return text, gap.Whole, err
		case frame.Error:
			err = refusedFrame(payload)
		default:
			err = frame.ErrMalformed
		}
		if err != nil {
			return nil, false, err
		}
	}
}

func appendTranscript(text, piece []byte) ([]byte, error) {
	if len(text)+len(piece) > frame.MaxTranscript {
		return nil, frame.ErrMalformed
	}
	return append(text, piece...), nil
}
