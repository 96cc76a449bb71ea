package api

import (
	"context"
	"net/http"

	"fleet.example/fleet/agentd/workspace"
	"fleet.example/fleet/core/protocol/wire"
)

func (s *Server) listWorkspaces(w http.ResponseWriter, r *http.Request) error {
	list, err := s.Workspaces.List()
	if err != nil {
		return err
	}

	running, err := s.Sessions.CountRunningByWorkspace()
	if err != nil {
		return err
	}

	for i := range list {
		list[i].Schema, list[i].RunningSessions = "", running[list[i].Name]
	}

	kept := s.Workspaces.ListKept()
	if r.URL.Query().Get("usage") == "1" {
		s.Workspaces.FillUsage(r.Context(), list, kept)
	}

	return writeJSON(w, wire.Workspaces{Schema: wire.SchemaWorkspaces, Workspaces: list, KeptAfterRemoval: kept})
}

func (s *Server) showWorkspace(w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("name")
	if scope := workspaceScopeOf(r); scope != "" && scope != name {
		return outOfScopeError(scope) // the answer must not reveal whether the workspace exists
	}

	one, err := s.Workspaces.Get(name)
	if err == nil {
		one.RunningSessions, err = s.countRunningSessions(name)
	}
	if err != nil {
		return err
	}

	return writeJSON(w, one)
}

func (s *Server) createWorkspace(w http.ResponseWriter, r *http.Request) error {
	var req wire.WorkspaceRequest
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}
	one, err := s.Workspaces.Create(r.Context(), req)
	s.recordActivity(r, newActivity(wire.ActivityFile, "create-workspace", req.Name), err)
	if err != nil {
		return err
	}
	return writeJSONStatus(w, http.StatusCreated, one)
}

func (s *Server) removeWorkspace(w http.ResponseWriter, r *http.Request) error {
	var req wire.RemoveWorkspaceRequest
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}

	name := r.PathValue("name")
	if wire.IsKeptWorkspaceName(name) {
		return s.deleteKeptWorkspace(w, r, name)
	}

	done, err := s.Workspaces.Remove(r.Context(), name, req,
		func() (int, error) { return s.Sessions.CountUsingWorkspace(name) },
		func() error { return s.Sessions.DeleteByWorkspace(name) })
	s.recordActivity(r, newActivity(wire.ActivityFile, "remove-workspace", name), err)
	if err != nil {
		return err
	}

	s.Tokens.RevokeForWorkspace(name) // the old tokens must not work for a new workspace with the same name
	return writeJSON(w, done)
}

func (s *Server) deleteKeptWorkspace(w http.ResponseWriter, r *http.Request, keptName string) error {
	err := s.Workspaces.DeleteKept(keptName)
	s.recordActivity(r, newActivity(wire.ActivityFile, "remove-workspace", keptName), err)
	if err != nil {
		return err
	}
	return writeJSON(w, wire.WorkspaceRemoved{Schema: wire.SchemaWorkspace, Name: keptName})
}

func (s *Server) runWorkspaceCleanup(w http.ResponseWriter, r *http.Request) error {
	var req wire.RemoveWorkspaceRequest
	if err := decodeJSONBody(w, r, &req); err != nil {
		return err
	}
	name := r.PathValue("name")
	kept, err := s.Workspaces.RunCleanupScript(r.Context(), name, req.CleanupEnv, func() (int, error) { return s.Sessions.CountUsingWorkspace(name) })
	s.recordActivity(r, newActivity(wire.ActivityFile, "clean-workspace", name), err)
	if err != nil {
		return err
	}
	return writeJSON(w, kept)
}

func (s *Server) listUnsavedWork(w http.ResponseWriter, r *http.Request) error {
	unsaved, err := s.Workspaces.ListUnsavedWork(r.Context(), r.PathValue("name"))
	if err != nil {
		return err
	}
	return writeJSON(w, unsaved)
}

func (s *Server) countRunningSessions(workspace string) (int, error) {
	n, err := s.Sessions.CountRunningByWorkspace()
	return n[workspace], err
}

// prepareSessionWorkspace prepares the workspace of a request, and sets the request's directory and
// environment accordingly. The caller must call leave() after the session has been created.
func (s *Server) prepareSessionWorkspace(ctx context.Context, req *wire.SessionRequest) (leave func(), err error) {
	started := func() bool { // true if an earlier request has already started this session
		_, err := s.Sessions.WorkspaceOf(req.ID)
		return err == nil
	}

	var ws *wire.Workspace
	if started() {
		ws, err = s.Workspaces.Get(req.Workspace)
		leave = func() {}
	} else {
		ws, leave, err = s.Workspaces.LockAndPrepare(ctx, req.Workspace, req.Env, started)
	}
	if err != nil {
		return nil, err
	}

	// Apply the workspace's settings to a retried request too: if the first attempt failed to start the
	// session, the retry will start it.
	req.Dir = workspace.SessionWorkDir(ws, s.Workspaces.Account.ExpandHome(req.Dir))
	req.Env = workspace.EnvWithWorkspaceVars(ws, req.Env)
	return leave, nil
}
