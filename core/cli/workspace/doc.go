// Package workspace has fleet workspace, which manages workspaces on a machine.
package workspace
