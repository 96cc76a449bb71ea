package api

import (
	"net/http"
	"net/url"
	"path/filepath"
	"strings"

	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/core/protocol/wire"
)

// forwardSSHAgent forwards the client's ssh-agent to a session until the client disconnects.
func (s *Server) forwardSSHAgent(w http.ResponseWriter, r *http.Request) error {
	id := r.PathValue("id")
	if !wire.IsSessionID(id) || !strings.EqualFold(r.Header.Get("Upgrade"), wire.UpgradeSSHAgent) {
		return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, "this request needs a session ID and the header Upgrade: "+wire.UpgradeSSHAgent)
	}

	path := filepath.Join(s.Sessions.RuntimeDir, id+".auth")
	lender, leave, err := s.sshAgentSockets.AddForwarder(path)
	if err != nil { // the runtime directory may be on a full or read-only disk, so try the fallback directory
		if dir, unusable := installation.PrepareFallbackRuntimeDir(s.Sessions.Dirs()); unusable == nil {
			path = filepath.Join(dir, id+".auth")
			lender, leave, err = s.sshAgentSockets.AddForwarder(path)
		}
	}
	if err != nil {
		return err
	}
	defer leave()
	return switchProtocol(w, wire.UpgradeSSHAgent, wire.HeaderSSHAgent+": "+url.PathEscape(path)+"\r\n", lender.Serve)
}
