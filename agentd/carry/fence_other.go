//go:build !linux

package carry

// searchOnly has no portable value, so the account must be able to list each directory.
const searchOnly = 0
