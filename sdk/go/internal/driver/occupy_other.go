//go:build !linux

package main

import "time"

// occupy keeps the goroutine's processor.
func occupy(length time.Duration) {
	for began := time.Now(); time.Since(began) < length; {
	}
}
