package array

// ForgetNotices lets the package give each of its notices again.
func ForgetNotices() {
	for kind := range noticeKinds {
		noticed()[kind].Store(false)
	}
}
