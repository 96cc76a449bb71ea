// Package workspace has fleet workspace, which manages workspaces on a machine.
//
// # Details that the manual omits
//
//   - In ls --json, usage contains size_bytes, used_at and idle_s. If the size scan takes over ten seconds, JSON shows
//     partial, and the table shows > before the size.
//   - A tag, commit or ref is checked out detached. A new branch is reported, in JSON under notes.
//   - If the machine already has a checkout of the repository, the agent copies its git objects instead of downloading
//     them, so either checkout can still be deleted. Submodules are always downloaded.
//   - A workspace's token is limited to that workspace's sessions, files and sockets.
//
// # Unsaved work
//
// fleet workspace rm counts these as unsaved:
//
//   - changed and untracked files, and all files outside checkouts
//   - stashes, and unpushed commits on any ref, worktree, submodule or detached HEAD
//   - an unfinished rebase, a worktree outside the workspace, and anything not examined within two minutes
//
// It does not count:
//
//   - files that git ignores
//   - commits that you amended or reset, or whose branch you deleted
//   - hooks and settings in .git
package workspace
