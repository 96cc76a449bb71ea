// Package layout contains only tests. They check the shape of the whole project: which
// package can import which, what the small binaries must not link, that every package has a
// doc comment, that help texts fit a terminal and that builds are reproducible.
package layout
