package presence

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"unsafe"

	"github.com/ebitengine/purego"
)

// frameworks holds the functions of CoreFoundation, CoreGraphics and IOKit that are in use.
type frameworks struct {
	release       func(object uintptr)
	newString     func(allocator uintptr, text string, encoding uint32) uintptr
	arrayCount    func(array uintptr) int
	arrayValue    func(array uintptr, index int) uintptr
	lookup        func(dictionary, key uintptr) uintptr
	numberValue   func(number uintptr, kind int, to unsafe.Pointer) bool
	session       func() uintptr
	idleSeconds   func(state int32, eventType uint32) float64
	windowList    func(options, relativeTo uint32) uintptr
	parseRect     func(dictionary uintptr, to *rect) bool
	displayList   func(most uint32, displays, count *uint32) int32
	displayWidth  func(display uint32) uint
	displayHeight func(display uint32) uint
	timeRemaining func() float64
}

// A rect is a CGRect, in points.
type rect struct{ x, y, width, height float64 }

var loadFrameworks = sync.OnceValues(func() (*frameworks, error) {
	runtime.LockOSThread() // The loader keeps its error text per thread, and purego reads it in a second call.
	defer runtime.UnlockOSThread()
	f := new(frameworks)
	for framework, functions := range map[string]map[string]any{
		"CoreFoundation": {
			"CFRelease": &f.release, "CFStringCreateWithCString": &f.newString, "CFArrayGetCount": &f.arrayCount,
			"CFArrayGetValueAtIndex": &f.arrayValue, "CFDictionaryGetValue": &f.lookup,
			"CFNumberGetValue": &f.numberValue,
		},
		"CoreGraphics": {
			"CGSessionCopyCurrentDictionary": &f.session, "CGEventSourceSecondsSinceLastEventType": &f.idleSeconds,
			"CGWindowListCopyWindowInfo": &f.windowList, "CGRectMakeWithDictionaryRepresentation": &f.parseRect,
			"CGGetActiveDisplayList": &f.displayList, "CGDisplayPixelsWide": &f.displayWidth,
			"CGDisplayPixelsHigh": &f.displayHeight,
		},
		"IOKit": {"IOPSGetTimeRemainingEstimate": &f.timeRemaining},
	} {
		path := fmt.Sprintf("/System/Library/Frameworks/%s.framework/%[1]s", framework)
		library, err := purego.Dlopen(path, purego.RTLD_NOW|purego.RTLD_LOCAL)
		if err != nil {
			return nil, err
		}
		for name, variable := range functions {
			address, err := purego.Dlsym(library, name)
			if err != nil {
				return nil, err
			}
			purego.RegisterFunc(variable, address)
		}
	}
	return f, nil
})

// desktop returns the frameworks if this process can see a user's desktop.
func desktop() (*frameworks, error) {
	f, err := loadFrameworks()
	if err != nil {
		return nil, err
	}
	session := f.session()
	if session == 0 {
		return nil, errors.New("this process is outside your desktop session; use meshctl node install --user")
	}
	f.release(session)
	return f, nil
}

func readInput() Reading {
	f, err := desktop()
	if err != nil {
		return Reading{Err: err}
	}
	const hidSystemState, anyInputEvent = 1, 1<<32 - 1
	return Reading{Present: f.idleSeconds(hidSystemState, anyInputEvent) < recentInput.Seconds(), Source: "Quartz"}
}

// readFullscreen looks for a visible application window that has the size of a display. Window sizes, unlike titles,
// need no screen recording permission.
func readFullscreen() Reading {
	f, err := desktop()
	if err != nil {
		return Reading{Err: err}
	}
	const onScreenOnly, excludeDesktop = 1, 16
	var displays [16]uint32
	var count uint32
	if code := f.displayList(uint32(len(displays)), &displays[0], &count); code != 0 {
		return Reading{Err: fmt.Errorf("CGGetActiveDisplayList: error %d", code)}
	}
	windows := f.windowList(onScreenOnly|excludeDesktop, 0)
	if windows == 0 {
		return Reading{Err: errors.New("the window server does not list its windows")}
	}
	defer f.release(windows)
	r := Reading{Source: "Quartz"}
	for i := range f.arrayCount(windows) {
		bounds, ok := f.applicationWindow(f.arrayValue(windows, i))
		for _, d := range displays[:count] {
			fills := bounds.width == float64(f.displayWidth(d)) && bounds.height == float64(f.displayHeight(d))
			r.Present = r.Present || ok && fills
		}
	}
	return r
}

// applicationWindow returns the bounds of a window, unless it is an overlay such as the Dock's.
func (f *frameworks) applicationWindow(window uintptr) (bounds rect, ok bool) {
	const utf8, int32Type = 0x08000100, 3
	field := func(name string) uintptr {
		key := f.newString(0, name, utf8)
		defer f.release(key)
		return f.lookup(window, key)
	}
	var layer int32
	number, dictionary := field("kCGWindowLayer"), field("kCGWindowBounds")
	ok = number != 0 && dictionary != 0 && f.numberValue(number, int32Type, unsafe.Pointer(&layer)) && layer == 0 &&
		f.parseRect(dictionary, &bounds)
	return bounds, ok
}

func readBattery() Reading {
	f, err := loadFrameworks()
	if err != nil {
		return Reading{Err: err}
	}
	const unlimited = -2 // kIOPSTimeRemainingUnlimited
	return Reading{Present: f.timeRemaining() != unlimited, Source: "IOKit"}
}
