package openai

// MaxImageBytes is the limit of earlier releases on the size of an image file.
//
// Deprecated: Use [MaxImageFileBytes], which is larger.
const MaxImageBytes = 20 << 20
