package tooold

import "testing"

func TestHintUpdatesTheNamedMachine(t *testing.T) {
	err := Agent("mo's box", "for --verify")
	if err.Msg != "the agent of mo's box is too old for --verify" || err.Hint != `fleet update 'mo'\''s box'` || err.Code != "agent_too_old" || err.ExitStatus != 9 {
		t.Errorf("%+v", *err)
	}
}
