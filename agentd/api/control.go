package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/agentd/token"
	"fleet.example/fleet/core/protocol/wire"
)

func (s *Server) serveIdentity(w http.ResponseWriter, _ *http.Request) error {
	return writeJSON(w, s.Agent.Identity())
}

func (s *Server) serveStatus(w http.ResponseWriter, _ *http.Request) error {
	st := s.Agent.Status()
	st.ActiveForwards, st.ActiveCopies, st.BusyWorkspaces = int(s.openForwards.Load()), s.copies.count()+s.fileRequests.count(), s.Workspaces.LockedCount()
	return writeJSON(w, st)
}

func (s *Server) mintToken(w http.ResponseWriter, r *http.Request) error {
	var req wire.MintTokenRequest
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}

	if req.OnlyWorkspace != "" {
		if _, err := s.Workspaces.Get(req.OnlyWorkspace); err != nil {
			return err
		}
	}

	if !(req.LifetimeS >= 0 && req.LifetimeS <= token.MaxLifetime.Seconds()) {
		return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, fmt.Sprintf("invalid token lifetime (limit %v)", token.MaxLifetime))
	}

	if req.LoginEnv != nil {
		if err := login.Validate(req.LoginEnv); err != nil {
			return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, err.Error())
		}
	}

	if s.restartIfGroupsChanged(r, req.LoginEnv != nil) {
		return newStatusError(http.StatusServiceUnavailable, wire.CodeBusy, "the agent is restarting because the account's groups have changed")
	}

	grant := token.Grant{Workspace: req.OnlyWorkspace, LoginEnv: req.LoginEnv,
		RelaySessionID: r.Header.Get(wire.HeaderRelay), MintedBy: s.actorForNewToken(r, req.By)}
	if grant.RelaySessionID != "" { // a relay has no SSH login, so it gets the one that orders have
		saved, _ := login.LoadForCommand(s.Sessions.Dirs().Data) // the start of the relay has logged the error
		grant.LoginEnv = login.WithCurrentShell(r.Context(), saved)
	}

	t, until := s.Tokens.Mint(time.Duration(req.LifetimeS*float64(time.Second)), grant)
	writeJSON(w, wire.MintTokenAnswer{Token: t.Reveal(), ExpiresAt: wire.Time{Time: until}})
	s.Sessions.PrestartHost() // the client is likely to start a session next
	return nil
}

func (s *Server) revokeAllTokens(w http.ResponseWriter, _ *http.Request) error {
	return writeJSON(w, map[string]int{"revoked": s.Tokens.RevokeAll()})
}

func (s *Server) serveStop(w http.ResponseWriter, r *http.Request) error {
	req := wire.StopRequest{Reason: wire.ReasonPerson}
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}

	switch req.Reason {
	case wire.ReasonPerson, wire.ReasonUpdate, wire.ReasonRestart, wire.ReasonUninstall:
	default:
		return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, "the reason for a stop must be person, update, restart or uninstall")
	}

	if session.RelaySessionID(r.Context()) != "" {
		return newStatusError(http.StatusForbidden, wire.CodeForbidden,
			"cannot stop the agent over a relayed connection, because there would be no way to start it again")
	}
	if hasToken := r.Header.Get("Authorization") != ""; hasToken && req.Reason == wire.ReasonPerson { // agentd stop writes its own entry
		s.Sessions.Activity.AddAgentStartOrStop(r.Context(), "stop")
	}

	return s.writeAgentStatus(w, s.Agent.Stop(req.Reason))
}

func (s *Server) serveStart(w http.ResponseWriter, _ *http.Request) error {
	return s.writeAgentStatus(w, s.Agent.Start())
}

func (s *Server) serveRestart(w http.ResponseWriter, _ *http.Request) error {
	return s.writeAgentStatus(w, s.Agent.Restart())
}

func (s *Server) drain(w http.ResponseWriter, _ *http.Request) error {
	return s.writeAgentStatus(w, s.Agent.SetDraining(true))
}

func (s *Server) undrain(w http.ResponseWriter, _ *http.Request) error {
	return s.writeAgentStatus(w, s.Agent.SetDraining(false))
}

// maxTrialTimeout is the longest time that a client can give a new version to prove that it works.
const maxTrialTimeout = time.Hour

// serveUpdateTrial switches to another installed version. It refuses while sessions are running or workspaces are being
// prepared (R4), because such work may have begun since the client last asked for the status. A rollback
// request sets `AllowBesideSessions` to switch anyway.
func (s *Server) serveUpdateTrial(w http.ResponseWriter, r *http.Request) error {
	var req wire.UpdateRequest
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}
	if !(req.CheckInWithinS >= 0 && req.CheckInWithinS <= maxTrialTimeout.Seconds()) {
		return newStatusError(http.StatusBadRequest, wire.CodeBadRequest,
			fmt.Sprintf("the timeout for the new version's first check-in must be between 0 and %v", maxTrialTimeout))
	}
	if !req.AllowBesideSessions && s.Sessions.RunningCount()+s.Workspaces.LockedCount() > 0 {
		return newStatusError(http.StatusConflict, wire.CodeDeferred, "the update is deferred because sessions are running or workspaces are being prepared")
	}

	err := s.Agent.StartUpdateTrial(req.ArtifactHash, time.Duration(req.CheckInWithinS*float64(time.Second)))
	if why, refused := errors.AsType[*wire.Refusal](err); refused {
		return newStatusError(http.StatusConflict, why.Code, err.Error())
	}
	if err != nil {
		return newStatusError(http.StatusConflict, wire.CodeVersionNotInstalled, err.Error())
	}

	return writeJSON(w, s.Agent.Status())
}

func (s *Server) serveProbe(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), 90*time.Second)
	defer cancel()
	return s.writeAgentStatus(w, s.Agent.RunProbes(ctx))
}

func (s *Server) serveHealthResults(w http.ResponseWriter, _ *http.Request) error {
	return writeJSON(w, s.Agent.HealthCheckResults())
}

// pickupTimeout is how long a client waits for its order to start (see wire.OrderPickupRequest).
const pickupTimeout = 5 * time.Second

func (s *Server) claimOrdersNow(w http.ResponseWriter, r *http.Request) error {
	var req wire.OrderPickupRequest
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}
	if req.AwaitOrderID != "" && !wire.IsOrderID(req.AwaitOrderID) {
		return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, "malformed order ID")
	}
	ctx, cancel := context.WithTimeout(r.Context(), pickupTimeout)
	defer cancel()
	return writeJSON(w, wire.OrderPickupAnswer{SessionID: s.Agent.ClaimOrdersNow(ctx, req.AwaitOrderID)})
}

func (s *Server) preventOrderStart(w http.ResponseWriter, r *http.Request) error {
	var req wire.OrderCancelNotice
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}

	now := time.Now()
	if at := s.Agent.Status().PlaneTime; at != nil && at.After(now) { // neither clock alone may make the machine refuse a cancel
		now = at.Time
	}
	if !wire.IsOrderID(req.OrderID) || req.CancelledAt.IsZero() || req.CancelledAt.Sub(now) > wire.MaxOrderClockAhead {
		return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, "malformed order ID or time")
	}

	if err := s.Agent.PreventOrderStart(req.OrderID, req.CancelledAt.Time); err != nil {
		return newStatusError(http.StatusServiceUnavailable, wire.CodeCannotTell, err.Error())
	}

	return s.writeAgentStatus(w, nil)
}

func (s *Server) verifyReachable(w http.ResponseWriter, r *http.Request) error {
	var to wire.ReachabilityRequest
	if err := decodeJSONBody(w, r, &to); err != nil {
		return err
	}
	if err := s.Agent.VerifyReachable(r.Context(), to); err != nil {
		return newStatusError(http.StatusServiceUnavailable, wire.CodeCannotTell, err.Error())
	}
	return s.writeAgentStatus(w, nil)
}

func (s *Server) serveReload(w http.ResponseWriter, r *http.Request) error {
	if r.URL.RequestURI() == wire.PathRefresh {
		s.Agent.ReloadKeepingConnection()
	} else {
		s.Agent.ReloadCredentialsAndProxy()
	}
	return s.writeAgentStatus(w, nil)
}

// writeAgentStatus answers a control request with the agent's new status, or with err if it is not nil.
func (s *Server) writeAgentStatus(w http.ResponseWriter, err error) error {
	if err != nil {
		return err
	}
	return writeJSON(w, s.Agent.Status())
}

const maxLogLines = 100_000

func (s *Server) serveLogs(w http.ResponseWriter, r *http.Request) error {
	n := 100
	if q := r.URL.Query().Get("n"); q != "" {
		var err error
		if n, err = strconv.Atoi(q); err != nil || n < 0 {
			return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, "n must be a number of lines")
		}
	}

	n = min(n, maxLogLines)
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	follow := r.URL.Query().Get("follow")
	if follow == "" || follow == "0" {
		w.Write(s.LogFile.Tail(n))
		return nil
	}

	after := r.URL.Query().Get("after")
	if after != "" {
		w.Header().Set(wire.HeaderLogsAfter, "1")
	}

	rc := http.NewResponseController(w)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()

	if stopping, ok := ctx.Value(shutdownKey{}).(context.Context); ok {
		defer context.AfterFunc(stopping, cancel)()
	}

	s.LogFile.Follow(ctx, n, after, w, func() { rc.Flush() })
	return nil
}
