package wire

import "testing"

func FuzzParseCheckHeader(f *testing.F) {
	f.Add("instance=a; seq=1; mark=b; clock=2026-01-02T03:04:05Z")
	f.Add("seq=1;instance=a")
	f.Add("instance=a; seq=1; clock=9999-12-31T23:59:59.999999999-23:59")

	f.Fuzz(func(t *testing.T, s string) {
		m, err := ParseCheckInHeader(s)
		if err != nil || m.MachineTime.UTC().Year() > 9999 { // RFC 3339 has four digits for the year
			return
		}
		again, err := ParseCheckInHeader(m.String())
		if err != nil || again.AgentRunID != m.AgentRunID || again.Seq != m.Seq || again.LastMark != m.LastMark || !again.MachineTime.Equal(m.MachineTime) {
			t.Errorf("%q is parsed as %+v, and written as %q: %v", s, m, m.String(), err)
		}
	})
}

func FuzzParseGate(f *testing.F) {
	f.Add("1 fg_x")
	f.Add("99999999999999999999 y")
	f.Fuzz(func(t *testing.T, s string) {
		if g, err := ParseGateFile(s); err == nil && (g.Value == "" || g.Version < 1) { // R24
			t.Errorf("%q is accepted: version %d, value of %d characters", s, g.Version, len(g.Value))
		}
	})
}

func FuzzParseOrderStop(f *testing.F) {
	f.Add([]byte(`{"schema":"fleet.stop-text/v1","order":"a","machine":"m_aaaaaaaaaaaaaaaaaaaaaaaaaa","audience":"b","signed_at":"2026-01-02T03:04:05Z"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		s, err := ParseOrderStop(text)
		if err == nil && (!IsOrderID(s.OrderID) || !IsMachineID(s.Machine)) {
			t.Errorf("%+v is accepted", s)
		}
	})
}
