package reach

import (
	"testing"

	"fleet.example/fleet/core/workstation/localstate"
)

func TestEarlyConnectionServesOnlySameLink(t *testing.T) { // R56
	dialed := localstate.Link{Machine: "m_1", Host: "web"}
	for name, link := range map[string]*localstate.Link{
		"same":               &dialed,
		"no link":            nil,
		"other machine":      {Machine: "m_2", Host: "web"},
		"other host":         {Machine: "m_1", Host: "db"},
		"other port":         {Machine: "m_1", Host: "web", SSHArgs: []string{"-p", "2222"}},
		"other installation": {Machine: "m_1", Host: "web", DataDir: "/srv/agent"},
	} {
		var s muxHandle
		s.earlyLink.Store(&earlyLink{link: dialed})
		if taken := s.takeEarlyLink(link) != nil; taken != (name == "same") {
			t.Errorf("%s: got taken %t", name, taken)
		}
	}
}
