// Package installenv has what the commands that use SSH or plugins themselves share: the plugins, the pins of host keys, the
// artifacts, an installer with its progress display, and the flags that name an SSH destination.
//
// The package must not know what a command does with them.
package installenv
