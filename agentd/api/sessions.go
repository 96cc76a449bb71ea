package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/system/socket"
)

func (s *Server) listSessions(w http.ResponseWriter, r *http.Request) error {
	list, err := s.Sessions.List(r.Context())
	if err != nil {
		return err
	}

	own := list[:0]
	for _, one := range list {
		one.Schema = ""
		if scope := workspaceScopeOf(r); scope == "" || scope == one.Workspace {
			own = append(own, redactSession(r, one))
		}
	}

	return writeJSON(w, wire.Sessions{Schema: wire.SchemaSessions, Sessions: own, HasNameSupport: true})
}

// redactSession returns the part of a session that the caller may see. It hides the command's arguments from
// workspace tokens, because someone other than the account's owner may hold such a token.
func redactSession(r *http.Request, s wire.Session) wire.Session {
	if workspaceScopeOf(r) != "" {
		s.Argv, s.ArgvCut = nil, false
		s.Title = "" // many shells put the command line there
	}
	return s
}

func (s *Server) showSession(w http.ResponseWriter, r *http.Request) error {
	if err := s.checkSessionAccess(r); err != nil {
		return err
	}
	one, err := s.Sessions.Get(r.Context(), r.PathValue("id"))
	if err != nil {
		return sessionStatusError(err)
	}
	return writeJSON(w, redactSession(r, *one))
}

// checkSessionAccess returns an error if the token does not give access to the session. The error is the same
// as for a session that does not exist.
func (s *Server) checkSessionAccess(r *http.Request) error {
	scope := workspaceScopeOf(r)
	if scope == "" {
		return nil
	}

	in, err := s.Sessions.WorkspaceOf(r.PathValue("id"))
	if err == nil && in != scope {
		err = session.ErrNotFound
	}
	if err != nil {
		return sessionStatusError(err)
	}

	return nil
}

// createSession starts a session. If the request has an Upgrade header, the connection
// becomes the session's stream, which saves a round trip.
func (s *Server) createSession(w http.ResponseWriter, r *http.Request) error {
	var req wire.SessionRequest
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}

	if err := s.refuseIfDraining(req.ID); err != nil {
		return err
	}

	if scope := workspaceScopeOf(r); scope != "" {
		if req.Workspace == "" {
			req.Workspace = scope
		}
		in, err := s.Sessions.WorkspaceOf(req.ID)
		existsElsewhere := err == nil && in != scope
		if req.Workspace != scope || existsElsewhere {
			return outOfScopeError(scope)
		}
	}

	s.addLogoutWarning(w, r)
	leave := func() {}
	if req.Workspace != "" {
		var err error
		if leave, err = s.prepareSessionWorkspace(withPrepareScriptOutput(w, r), &req); err != nil {
			return err
		}
		defer leave()
		if err := s.refuseIfDraining(req.ID); err != nil { // a drain may have begun while the workspace was being prepared
			return err
		}
	}

	id, err := s.Sessions.Create(r.Context(), req)
	leave()
	if err != nil {
		return sessionStatusError(err)
	}

	s.Sessions.SweepSoon()
	if wantsStream(r) {
		host, err := s.Sessions.ConnectToHost(r.Context(), id)
		if err != nil { // the session may be running; the client can retry with the same ID
			s.Logger.Warn("cannot reach the session host of a new session", "session", id, "error", err)
			return sessionStatusError(session.ErrHostStateUnknown)
		}
		return s.upgradeToStream(w, r, id, host, req.FirstStreamBytes)
	}

	one, err := s.Sessions.Get(r.Context(), id)
	if err != nil {
		return sessionStatusError(err)
	}

	return writeJSONStatus(w, http.StatusCreated, redactSession(r, *one))
}

func (s *Server) addLogoutWarning(w http.ResponseWriter, r *http.Request) {
	if s.LogoutWarning == nil {
		return
	}
	if text := s.LogoutWarning(r.Context()); text != "" {
		w.Header().Set(wire.HeaderLogoutWarning, url.PathEscape(text))
	}
}

// refuseIfDraining refuses to start a session while the machine drains. It accepts a repeated request
// for an existing session.
func (s *Server) refuseIfDraining(id string) error {
	if !s.Agent.Draining() {
		return nil
	}
	if _, err := s.Sessions.WorkspaceOf(id); err == nil {
		return nil
	}
	return &statusError{http.StatusConflict, wire.ErrorDetail{
		Code:    wire.CodeDraining,
		Message: "this machine is draining and does not accept new sessions",
		Hint:    "to let the machine accept work again, run fleet undrain MACHINE",
	}}
}

func (s *Server) signalSession(w http.ResponseWriter, r *http.Request) error {
	var req wire.SignalRequest
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}

	if err := s.checkSessionAccess(r); err != nil {
		return err
	}

	id := r.PathValue("id")
	if r.URL.Query().Get("abandon") == "1" {
		if err := s.Sessions.Abandon(r.Context(), id); err != nil {
			return sessionStatusError(err)
		}
	}

	if err := s.Sessions.Signal(r.Context(), id, req.Signal); err != nil {
		return sessionStatusError(err)
	}

	s.recordActivity(r, wire.Activity{SessionOrCopyID: id, Kind: wire.ActivitySignal, Argv: []string{strings.ToUpper(req.Signal)}}, nil)
	s.Logger.Info("session signalled", "session", id, "signal", strings.ToUpper(req.Signal))
	one, err := s.Sessions.Get(r.Context(), id)
	if err != nil {
		return sessionStatusError(err)
	}

	return writeJSON(w, redactSession(r, *one))
}

func sessionStatusError(err error) error {
	var bad *session.RequestError
	var alone *session.ExclusiveOrderError
	switch {
	case errors.As(err, &alone):
		return &statusError{http.StatusConflict, wire.ErrorDetail{
			Code:    wire.CodeOrderAlone,
			Message: err.Error(),
			Hint:    "if the order hangs, you can still open an interactive shell: fleet shell MACHINE",
		}}
	case errors.As(err, &bad), errors.Is(err, session.ErrBadSignal):
		return newStatusError(http.StatusBadRequest, wire.CodeBadRequest, err.Error())
	case errors.Is(err, session.ErrNotFound):
		return newStatusError(http.StatusNotFound, wire.CodeNotFound, err.Error())
	case errors.Is(err, session.ErrEnded):
		return newStatusError(http.StatusConflict, wire.CodeConflict, err.Error())
	case errors.Is(err, session.ErrNameTaken):
		return newStatusError(http.StatusConflict, wire.CodeExists, err.Error())
	case errors.Is(err, session.ErrTooMany):
		return newStatusError(http.StatusTooManyRequests, wire.CodeBusy, err.Error())
	case errors.Is(err, session.ErrHostStateUnknown):
		return newStatusError(http.StatusServiceUnavailable, wire.CodeCannotTell, err.Error())
	case wire.IsDiskFull(err), strings.HasSuffix(err.Error(), syscall.ENOSPC.Error()): // the session host reports errors as text
		return &statusError{http.StatusInsufficientStorage, wire.ErrorDetail{
			Code:    wire.CodeDiskFull,
			Message: err.Error(),
			Hint:    "free some space on the machine with fleet file ls and fleet file rm, which work even if the disk is full",
		}}
	case session.MayBeTaskLimit(err):
		return &statusError{http.StatusInternalServerError, wire.ErrorDetail{Code: wire.CodeSessionUnusable, Message: err.Error(), Hint: shim.TaskLimitHint}}
	}

	return newStatusError(http.StatusInternalServerError, wire.CodeSessionUnusable, err.Error())
}

func wantsStream(r *http.Request) bool {
	return strings.EqualFold(r.Header.Get("Upgrade"), wire.UpgradeSession)
}

func (s *Server) streamSession(w http.ResponseWriter, r *http.Request) error {
	if !wantsStream(r) {
		w.Header().Set("Upgrade", wire.UpgradeSession)
		return newStatusError(http.StatusUpgradeRequired, wire.CodeBadRequest, "a stream request needs the header Upgrade: "+wire.UpgradeSession)
	}

	if err := s.checkSessionAccess(r); err != nil {
		return err
	}

	id := r.PathValue("id")
	host, err := s.Sessions.ConnectToHost(r.Context(), id)
	if err != nil {
		return sessionStatusError(err)
	}

	s.recordOtherUserAttach(r, id)
	return s.upgradeToStream(w, r, id, host, nil)
}

// upgradeToStream upgrades the connection to the session's stream and hands it to the session host. `first` holds the first
// bytes of the client's stream, if the client sent them inside the HTTP request. If the session host runs an older
// version that cannot take over connections, agentd relays the bytes.
func (s *Server) upgradeToStream(w http.ResponseWriter, request *http.Request, id string, host *session.HostConn, first []byte) error {
	nc, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		if host != nil {
			host.Close()
		}
		return err
	}
	defer nc.Close()

	nc.SetDeadline(time.Now().Add(headerTimeout))
	io.WriteString(rw, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+wire.UpgradeSession+
		"\r\n"+wire.HeaderSession+": "+id+"\r\n"+wire.HeaderFirstBytes+": "+strconv.Itoa(len(first))+"\r\n")
	if warning := w.Header().Get(wire.HeaderLogoutWarning); warning != "" {
		io.WriteString(rw, wire.HeaderLogoutWarning+": "+warning+"\r\n")
	}

	io.WriteString(rw, "\r\n")
	err = rw.Flush()
	brought := bytes.NewReader(first)
	r := frame.NewReader(io.MultiReader(brought, rw.Reader))

	var read []byte
	if err == nil {
		var t frame.Type
		var p []byte
		if t, p, err = r.Next(); err == nil {
			read = append(frame.Append(nil, t, p), r.Buffered()...)
		}
	}
	if err != nil {
		if host != nil {
			host.Close()
		}
		return nil
	}

	read = append(read, first[len(first)-brought.Len():]...)
	buffered, _ := rw.Reader.Peek(rw.Reader.Buffered())
	read = append(read, buffered...)
	nc.SetDeadline(time.Time{})

	host, answer, err := s.handToSessionHost(request.Context(), id, host, rawConn(nc), read)
	switch {
	case err != nil:
	case host == nil:
		err = s.Sessions.Replay(nc, frame.NewReader(io.MultiReader(bytes.NewReader(read), nc)), id)
		lingeringClose(nc)
	case answer != nil:
		proxySession(nc, host.Conn, answer)
	default:
		host.Close()
	}
	if err != nil {
		s.Logger.Debug("stream ended", "session", id, "error", err)
	}

	return nil
}

// handToSessionHost passes a client's connection to the session host, along with the bytes already read from the client
// (`read`). An older session host cannot take over a connection. In that case, handToSessionHost also returns the first
// bytes that the session host sent, and the caller must relay the stream. If the session host hangs up, its session
// has just finished. handToSessionHost then keeps reconnecting, and returns a nil HostConn once the session host has exited.
func (s *Server) handToSessionHost(ctx context.Context, id string, host *session.HostConn, client net.Conn, read []byte) (*session.HostConn, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, headerTimeout)
	defer cancel()

	deadline, _ := ctx.Deadline()
	delays := backoff.Delays{First: time.Millisecond, Limit: 200 * time.Millisecond}
	for host != nil {
		host.SetDeadline(deadline)
		handed, err := host.HandOver(client, read)
		if handed {
			return host, nil, nil
		}

		var answer [4 << 10]byte
		n := 0
		if err == nil {
			if _, err = host.Write(read); err == nil {
				n, err = host.Read(answer[:])
			}
		}

		if n > 0 {
			host.SetDeadline(time.Time{})
			return host, answer[:n], nil
		}

		host.Close()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, nil, err
		}
		if delays.Wait(ctx) != nil {
			return nil, nil, err
		}

		if host, err = s.Sessions.ConnectToHost(ctx, id); err != nil {
			return nil, nil, err
		}
	}

	return nil, nil, nil
}

// proxySession copies bytes between a client and a session host until one side closes. `answer` contains the first
// bytes from the session host, which it sends to the client first. When the client disconnects, proxySession tells
// the session host, which then ends the stream. A failed write to the session host does not end the relay,
// because the final frame may still be on its way to the client.
func proxySession(client, host net.Conn, answer []byte) {
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		defer socket.CloseWrite(host) // tells the session host that the client has disconnected
		io.Copy(host, rawConn(client))
	}()

	_, err := client.Write(answer)
	if err == nil {
		_, err = io.Copy(rawConn(client), host)
	}
	if errors.Is(err, syscall.EPIPE) { // the client's last frames may still arrive
		select {
		case <-sent:
		case <-time.After(frame.LastFramesTimeout):
		}
	}

	host.Close()
	lingeringClose(client)
	<-sent
}

// lingeringClose closes the connection once all data has been sent. A closed TCP socket discards its unsent
// data if anything more arrives, such as a late acknowledgement frame. lingeringClose therefore waits until
// the client has closed its side, or has sent nothing for a while.
func lingeringClose(client net.Conn) {
	defer client.Close()
	t, ok := rawConn(client).(*net.TCPConn)
	if !ok || t.CloseWrite() != nil {
		return
	}
	for b := make([]byte, 512); ; {
		t.SetReadDeadline(time.Now().Add(headerTimeout))
		if _, err := t.Read(b); err != nil {
			return
		}
	}
}
