// Package cmdflags declares the flags that many commands of fleet share: the global ones, those of ssh, and those of relayed
// connections.
//
// The package must not act on them. Package factory does that.
package cmdflags
