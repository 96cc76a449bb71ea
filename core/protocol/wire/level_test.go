package wire

import "testing"

func TestOnlyProgramBeforePreviousReleaseIsTooOld(t *testing.T) {
	for header, want := range map[string]bool{
		"": true, "0": true, "-1": true, "one": true, "99999999999999999999": true,
		LevelStated.String(): true, LevelContent.String(): false, (CurrentLevel + 1).String(): false,
	} {
		if got := ParseLevel(header).IsTooOld(); got != want {
			t.Errorf("header %q: got %t, want %t", header, got, want)
		}
	}
}

func TestAgentThatHasNotReportedIsNotTooOld(t *testing.T) {
	for _, c := range []struct {
		agent MachineAgent
		want  bool
	}{
		{MachineAgent{}, false},
		{MachineAgent{Version: "0.1.0-3559-g0363916ce"}, true},
		{MachineAgent{Version: "2.0.0"}, true},
		{MachineAgent{Version: "0.1.0-1000-gabcdef0", Level: LevelContent}, false},
	} {
		if got := c.agent.IsTooOld(); got != c.want {
			t.Errorf("%+v: got %t, want %t", c.agent, got, c.want)
		}
	}
}
