//go:build !linux || portable

package watch

// begin starts a scan by watching the target's directory.
func begin(t *Target) (scan, error) {
	l, err := newNameScan(t)
	if err != nil {
		return nil, err
	}
	return l, nil
}
