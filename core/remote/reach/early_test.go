package reach

import (
	"testing"

	"fleet.example/fleet/core/workstation/localstate"
)

func TestEarlyConnectionServesOnlySameLink(t *testing.T) { // R56
	dialed := localstate.Link{MachineID: "m_1", Host: "web"}
	for name, link := range map[string]*localstate.Link{
		"same":               &dialed,
		"no link":            nil,
		"other machine":      {MachineID: "m_2", Host: "web"},
		"other host":         {MachineID: "m_1", Host: "db"},
		"other port":         {MachineID: "m_1", Host: "web", SSHArgs: []string{"-p", "2222"}},
		"other installation": {MachineID: "m_1", Host: "web", DataDir: "/srv/agent"},
	} {
		var s muxHandle
		s.speculativeLink.Store(&speculativeLink{link: dialed})
		if taken := s.takeSpeculativeLink(link) != nil; taken != (name == "same") {
			t.Errorf("%s: got taken %t", name, taken)
		}
	}
}
