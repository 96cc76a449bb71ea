//go:build !portable

package watch

// startScan starts a scan by watching the target's directory.
func startScan(t *Target) (scan, error) {
	l, err := newInotifyScan(t)
	if err != nil {
		return nil, err
	}
	return l, nil
}
