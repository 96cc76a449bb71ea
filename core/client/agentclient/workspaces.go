package agentclient

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// scriptTimeout is the response timeout for requests that can involve clones, scripts or a slow disk. Lost
// connections are detected independently of this timeout.
const scriptTimeout = 26 * time.Hour

// Workspaces lists the workspaces.
func (c *Client) Workspaces(ctx context.Context) (*wire.Workspaces, error) {
	return c.workspaces(ctx, "")
}

// WorkspacesWithUsage is like Workspaces, but also asks for their disk usage. That can take ten seconds.
func (c *Client) WorkspacesWithUsage(ctx context.Context) (*wire.Workspaces, error) {
	return c.workspaces(ctx, "?usage=1")
}

// workspaces fetches the list. It validates the workspace names, because scripts pass them to other
// commands.
func (c *Client) workspaces(ctx context.Context, query string) (*wire.Workspaces, error) {
	var out wire.Workspaces
	err := c.doJSON(ctx, http.MethodGet, wire.PathWorkspaces+query, nil, &out)
	for _, w := range out.Workspaces {
		if wire.CheckWorkspaceName(w.Name) != nil {
			return nil, fmt.Errorf("invalid workspace name %.64q in the agent's response", w.Name)
		}
	}

	for _, kept := range out.KeptAfterRemoval {
		if !wire.IsKeptWorkspaceName(kept.Name) {
			return nil, fmt.Errorf("invalid name %.64q in the agent's list of removed workspaces", kept.Name)
		}
	}

	return &out, err
}

// Workspace describes one workspace.
func (c *Client) Workspace(ctx context.Context, name string) (*wire.Workspace, error) {
	var out wire.Workspace
	return &out, c.doJSON(ctx, http.MethodGet, workspacePath(name), nil, &out)
}

// CreateWorkspace creates a workspace, and waits for its checkouts.
func (c *Client) CreateWorkspace(ctx context.Context, req wire.WorkspaceRequest) (*wire.Workspace, error) {
	var out wire.Workspace
	return &out, c.doJSON(ctx, http.MethodPost, wire.PathWorkspaces, req, &out)
}

// RemoveWorkspace runs the cleanup script of a workspace and removes the workspace.
func (c *Client) RemoveWorkspace(ctx context.Context, name string, req wire.RemoveWorkspaceRequest) (*wire.WorkspaceRemoved, error) {
	var out wire.WorkspaceRemoved
	return &out, c.doJSON(ctx, http.MethodDelete, workspacePath(name), req, &out)
}

// RunWorkspaceCleanup runs the cleanup script of a workspace and keeps the workspace.
func (c *Client) RunWorkspaceCleanup(ctx context.Context, name string, req wire.RemoveWorkspaceRequest) (*wire.Workspace, error) {
	var out wire.Workspace
	err := c.doJSON(ctx, http.MethodPost, workspacePath(name)+wire.PathWorkspaceCleanup, req, &out)
	return &out, err
}

// UnsavedInWorkspace lists the work that a removal of the workspace would lose.
func (c *Client) UnsavedInWorkspace(ctx context.Context, name string) ([]wire.UnsavedCheckout, error) {
	var out wire.WorkspaceUnsaved
	err := c.doJSON(ctx, http.MethodGet, workspacePath(name)+wire.PathWorkspaceUnsaved, nil, &out)
	return out.Checkouts, err
}

func workspacePath(name string) string { return wire.PathWorkspaces + "/" + url.PathEscape(name) }

// responseTimeout returns how long the client waits for the response to a request with this body.
func responseTimeout(in any) time.Duration {
	switch r := in.(type) {
	case wire.WorkspaceRequest, wire.RemoveWorkspaceRequest:
		return scriptTimeout
	case wire.SessionRequest:
		if r.Workspace != "" {
			return scriptTimeout
		}
	}
	return callTimeout
}
