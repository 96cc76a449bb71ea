package machine

// FieldPointers returns pointers to all fields of d, so that a database store can save and load them. Do not reorder
// the pointers: their order is part of the storage format.
func (d *CloneDetector) FieldPointers() [7]any {
	return [...]any{&d.latestChain.instanceHash, &d.latestChain.issuedMark, &d.latestChain.echoedMark,
		&d.previousChain.instanceHash, &d.previousChain.issuedMark, &d.previousChain.echoedMark, &d.chainSwitches}
}

// FieldPointers returns pointers to all fields of s. See CloneDetector.FieldPointers.
func (s *CheckInSequence) FieldPointers() [3]any {
	return [...]any{&s.instanceHash, &s.lastInOrderSeq, &s.lastLateSeq}
}

// FieldPointer returns a pointer to the only field of l. See CloneDetector.FieldPointers.
func (l *RateLimiter) FieldPointer() any { return &l.fullCreditAtMicros }
