package api

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

// shortSender is one run of agentd. It sends the body "running".
type shortSender struct {
	w      *world
	header wire.CheckInHeader
}

func newShortSender(w *world) *shortSender {
	s := &shortSender{w, wire.CheckInHeader{AgentRunID: "a", Seq: 1, SupportsShortForm: true}}
	s.full()
	return s
}

func (s *shortSender) full() {
	rec := s.w.checkIn(s.w.id, s.w.key, s.header.String(), running)
	var a wire.CheckAnswer
	if json.Unmarshal(rec.Body.Bytes(), &a) != nil || !a.SupportsShortForm {
		s.w.t.Fatalf("the full check got %d: %s", rec.Code, rec.Body)
	}
	s.header.LastMark = a.EchoMark
}

func (s *shortSender) short(body string) *httptest.ResponseRecorder {
	s.w.clock.Advance(30 * time.Second)
	s.header.Seq++
	s.header.MachineTime = s.w.clock.Now()
	checkIn := wire.ShortCheckIn{Header: s.header, BodyDigest: wire.NewShortBodyDigest([]byte(body))}
	rec := s.w.do("POST", wire.PathCheckIn, s.w.id+"."+s.w.key.Reveal(), string(checkIn.Encode()))
	if a, err := wire.ParseShortCheckInAnswer(rec.Header().Get(wire.HeaderCheckIn), s.w.id); err == nil {
		s.header.LastMark = a.EchoMark
	}
	return rec
}

func (s *shortSender) machine() (m wire.Machine) {
	must(s.w.t, json.Unmarshal(s.w.do("GET", wire.PathMachines+"/"+s.w.id, s.w.creds["owner"], "").Body.Bytes(), &m))
	return m
}

var thirtySeconds = machine.Policy{ConfiguredInterval: 30 * time.Second}

func TestShortCheckInCountsAsCheckIn(t *testing.T) { // R9, R45
	w := newWorld(t, thirtySeconds)
	s := newShortSender(w)
	rec := s.short(running)
	a, err := wire.ParseShortCheckInAnswer(rec.Header().Get(wire.HeaderCheckIn), w.id)
	if rec.Code != http.StatusNoContent || err != nil || a.CredentialGeneration != 1 || a.IntervalS != 30 || a.MinGapS != 10 || !a.PlaneTime.Equal(w.clock.Now()) {
		t.Fatalf("status %d, answer %+v: %v", rec.Code, a, err)
	}
	if last := s.machine().LastCheck; !last.Equal(w.clock.Now()) {
		t.Errorf("the last check was at %s, want %s", last, w.clock.Now())
	}
}

func TestShortCheckInGetsNews(t *testing.T) { // R16, R45
	w := newWorld(t, thirtySeconds)
	s := newShortSender(w)
	w.do("POST", wire.PathMachines+"/"+w.id+"/requests", w.creds["owner"], `{"kind":"rotate"}`)
	if rec := s.short(running); rec.Code != http.StatusOK || !strings.Contains(rec.Body.String(), `"rotate"`) {
		t.Errorf("status %d: %s", rec.Code, rec.Body)
	}
}

func TestPlaneAsksForFullCheckIn(t *testing.T) { // R45
	s := newShortSender(newWorld(t, thirtySeconds))
	if rec := s.short("{}"); rec.Code != http.StatusResetContent {
		t.Errorf("another body: status %d", rec.Code)
	}
	s.header.AgentRunID = "b"
	if rec := s.short(running); rec.Code != http.StatusResetContent {
		t.Errorf("another run of agentd: status %d", rec.Code)
	}
}

func TestShortCheckInNeedsCredential(t *testing.T) { // R13, R45
	w := newWorld(t, thirtySeconds)
	s := newShortSender(w)
	_, w.key = w.admit("owner")
	if rec := s.short(running); rec.Code != http.StatusUnauthorized {
		t.Errorf("status %d", rec.Code)
	}
}

func TestShortCheckInsRevealClone(t *testing.T) { // R28, R45
	first := newShortSender(newWorld(t, thirtySeconds))
	second := *first // a copy of the machine's memory
	for range 5 {
		for _, s := range []*shortSender{first, &second} {
			if s.short(running).Code == http.StatusResetContent {
				s.full()
			}
		}
	}

	if !first.machine().CloneSuspected {
		t.Error("the plane suspects no clone")
	}
}

func TestShortFormIsOfferedOnlyOnRequest(t *testing.T) { // R45
	w := newWorld(t, thirtySeconds)
	if rec := w.checkIn(w.id, w.key, "instance=a; seq=1", running); rec.Code != http.StatusOK || strings.Contains(rec.Body.String(), "short") {
		t.Errorf("status %d: %s", rec.Code, rec.Body)
	}
}
