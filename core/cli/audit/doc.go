// Package audit has fleet audit, which shows and verifies the plane's audit log.
package audit
