//go:build !linux

package orderrun

// searchOnly has no portable value, so the account must be able to list each directory.
const searchOnly = 0
