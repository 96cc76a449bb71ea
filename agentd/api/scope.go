package api

import (
	"context"
	"io/fs"
	"net/http"

	"fleet.example/fleet/agentd/files"
	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/core/protocol/wire"
)

// scopeKey is the context key for the token's scope: the workspace to which the token is limited.
type scopeKey struct{}

// workspaceScopeOf returns the workspace to which the request's token is limited, or "".
func workspaceScopeOf(r *http.Request) string {
	s, _ := r.Context().Value(scopeKey{}).(string)
	return s
}

func withScope(r *http.Request, workspace string) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), scopeKey{}, workspace))
}

// filesForToken returns the view of the file system that the request's token allows. The caller must call release()
// once it has opened the files that it needs; those files stay open.
func (s *Server) filesForToken(r *http.Request) (f *files.Files, release func(), err error) {
	scope := workspaceScopeOf(r)
	within := func(tree files.Tree, home string) *files.Files {
		f := s.Files.WithTree(tree, home)
		f.Umask = fs.FileMode(login.Umask(r.Context(), int(f.Umask)))
		return f
	}

	if scope == "" {
		return within(s.Files.Tree, s.Files.Home), func() {}, nil
	}

	ws, err := s.Workspaces.Get(scope)
	if err != nil {
		return nil, nil, &wire.Refusal{Code: wire.CodeNotFound, Msg: err.Error()}
	}

	tree, err := files.Confine(append([]string{ws.Path}, ws.BindDirs...)...)
	if err != nil {
		return nil, nil, err
	}

	return within(tree, ws.Path), tree.Close, nil
}

func outOfScopeError(scope string) error {
	return newStatusError(http.StatusForbidden, wire.CodeForbidden, "this token is limited to workspace "+scope)
}
