//go:build !portable

package watch

// begin starts a scan by watching the target's directory.
func begin(t *Target) (scan, error) {
	l, err := newTreeScan(t)
	if err != nil {
		return nil, err
	}
	return l, nil
}
