package wire

import (
	"testing"
	"time"
)

func TestShortFormsKeepTheirText(t *testing.T) { // R45
	at := time.Date(2026, 1, 2, 3, 4, 5, 6e6, time.UTC)
	checkIn := ShortCheckIn{CheckInHeader{AgentRunID: "run", Seq: 37, LastMark: "abcdefgh", MachineTime: at, SupportsShortForm: true}, NewShortBodyDigest([]byte("{}"))}
	const checkInText = "run 11 abcdefgh mjwaid1q RBNvo1Wz"
	parsed, err := ParseShortCheckIn([]byte(checkInText))
	if got := string(checkIn.Encode()); got != checkInText || parsed != checkIn || err != nil {
		t.Errorf("the check is written as %q and parsed as %+v: %v", got, parsed, err)
	}

	answer := ShortCheckInAnswer{"m_abcdef", 2, []byte("abcdefgh"), at, ShortIntervalFields(30*time.Second, time.Second/5, time.Second/5)}
	const answerText = "cdef 2 abcdefgh mjwaid1q 30 0.2 0.2"
	if got := string(answer.AppendHeaderValue(nil)); got != answerText {
		t.Errorf("the answer is written as %q", got)
	}

	a, err := ParseShortCheckInAnswer(answerText, "m_abcdef")
	if err != nil || a.CredentialGeneration != 2 || a.EchoMark != "abcdefgh" || !a.PlaneTime.Equal(at) || a.IntervalS != 30 || a.MinGapS != 0.2 || a.TestIntervalFloorS != 0.2 {
		t.Errorf("the answer is parsed as %+v: %v", a, err)
	}

	if _, err := ParseShortCheckInAnswer(answerText, "m_abcdeg"); err == nil {
		t.Error("the answer for another machine is accepted")
	}
}

func FuzzParseShortCheck(f *testing.F) {
	for _, seed := range []string{"run 11 abcdefgh mjwaid8e RBNvo1Wz", "a 1  -1 AAAAAAAA more", "a 1 b 0 AAAAAAAAAAAA", "{}", ""} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, body []byte) {
		c, err := ParseShortCheckIn(body)
		if err != nil {
			return
		}
		if again, err := ParseShortCheckIn(c.Encode()); err != nil || again != c {
			t.Errorf("%q is parsed as %+v, and written as %q: %v", body, c, c.Encode(), err)
		}
		if _, err := ParseCheckInHeader(c.Header.String()); err != nil {
			t.Errorf("%q is accepted, but its full form is not", body)
		}
	})
}

func FuzzParseShortAnswer(f *testing.F) {
	for _, seed := range []string{"cdef 2 abcdefgh mjwaid8e 30 10", "cdef 1 a 0 NaN -1 1e9 more", "cdef 1 a zzzzzzzzzzzz 30 10", "cdef", ""} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, header string) {
		a, err := ParseShortCheckInAnswer(header, "m_abcdef")
		if err != nil {
			return
		}
		if _, err := a.PlaneTime.MarshalJSON(); err != nil || a.CredentialGeneration < 1 || !isLowerAlnum(a.EchoMark, 32) {
			t.Errorf("%q is accepted as %+v", header, a)
		}
	})
}
