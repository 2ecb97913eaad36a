package ndarray

import "unsafe"

// This file moves transforms between memory and tiles.

// moveParts copies some transforms between their real and imaginary parts in memory and a tile. It skips an empty part.
func moveParts[T float](
	d direction, p *transformPrimitives, tile []line, parts [2][]T, at *placement, first, count int,
) {
	var starts [cacheLine / 4]int
	n, width, cursor := len(tile)/2, cacheLine/sizeOf[T](), at.starts.cursor(first)
	for lane := range count {
		starts[lane] = at.starts.position(&cursor)
		cursor.advance(1, &at.starts.lengths)
	}
	isFull := count == width
	isAdjacent := isFull && starts[width-1]-starts[0] == width-1
	donePairs := 0
	if isFull && at.toImaginary == 1 {
		pairs, move := parts[0][starts[0]:], p.split
		if d == scattering {
			move = p.merge
		}
		switch {
		case starts[width-1]-starts[0] == 2*(width-1):
			move(n, &tile[0][0], &bytesOf(pairs)[0], at.step*sizeOf[T]())
			return
		case at.step == 2:
			donePairs = moveRows(d, p, as[T](bytesOf(tile)), pairs, 2*n, 1) / 2
		}
	}
	for part, data := range parts {
		elements, done := as[T](bytesOf(tile[part:])), donePairs
		switch {
		case len(data) == 0:
			continue
		case isAdjacent:
			moveLines(d, p, tile[part:], bytesOf(data[starts[0]:]), at.step*sizeOf[T](), n)
			continue
		case isFull && at.step == 1:
			done = moveRows(d, p, elements, data[starts[0]:], n, 2)
		}
		for lane := 0; lane < count && done < n; lane++ {
			inTile, inMemory := elements[2*done*width+lane:], data[starts[lane]+done*at.step:]
			if d == gathering {
				copyEvery(inTile, 2*width, inMemory, at.step, n-done)
			} else {
				copyEvery(inMemory, at.step, inTile, 2*width, n-done)
			}
		}
	}
}

// moveLines copies one part of n elements, whose lanes are adjacent in memory too.
func moveLines(d direction, p *transformPrimitives, tile []line, data []byte, step, n int) {
	if d == gathering {
		p.copyLines(n, &tile[0][0], 2*cacheLine, &data[0], step)
	} else {
		p.copyLines(n, &data[0], step, &tile[0][0], 2*cacheLine)
	}
}

func copyLines(n int, to *byte, toStep int, from *byte, fromStep int) {
	for i := range n {
		*(*line)(unsafe.Add(unsafe.Pointer(to), i*toStep)) = *(*line)(unsafe.Add(unsafe.Pointer(from), i*fromStep))
	}
}

// moveRows copies one part of transforms that are consecutive rows in memory. It returns how many elements it has
// copied, which are all but a few at the end.
func moveRows[T float](d direction, p *transformPrimitives, tile, rows []T, n, linesApart int) (done int) {
	size, tileLead := sizeOf[T](), linesApart*cacheLine
	side, width := vectorBytes/size, cacheLine/size
	done = n / side * side
	if done == 0 {
		return 0
	}
	// Only a few rows are in use at a time, because rows whose length is a power of two share their cache sets.
	for lane := 0; d == gathering && lane < width; lane += side {
		inTile, inRows := &bytesOf(tile[lane:])[0], &bytesOf(rows[lane*n:])[0]
		p.transpose(2*done/side, inTile, tileLead, side/2*tileLead, inRows, n*size, vectorBytes/2)
	}
	for lane := 0; d == scattering && lane < width; lane += side / 2 {
		inTile, inRows := &bytesOf(tile[lane:])[0], &bytesOf(rows[lane*n:])[0]
		p.transpose(done/side, inRows, n*size, vectorBytes, inTile, tileLead, side*tileLead)
	}
	return done
}

func transpose[T float](groups int, to *byte, toLead, toStep int, from *byte, fromLead, fromStep int) {
	size := sizeOf[T]()
	for group := range groups {
		for row := range vectorBytes / size {
			for column := range vectorBytes / 2 / size {
				source := unsafe.Add(unsafe.Pointer(from), group*fromStep+row*fromLead+column*size)
				*(*T)(unsafe.Add(unsafe.Pointer(to), group*toStep+column*toLead+row*size)) = *(*T)(source)
			}
		}
	}
}

func split[T float](n int, tile, pairs *byte, step int) {
	movePairs[T](gathering, n, tile, pairs, step)
}

func merge[T float](n int, tile, pairs *byte, step int) {
	movePairs[T](scattering, n, tile, pairs, step)
}

func movePairs[T float](d direction, n int, tile, pairs *byte, step int) {
	for i := range n {
		run := unsafe.Slice((*complexOf[T])(unsafe.Add(unsafe.Pointer(pairs), i*step)), cacheLine/sizeOf[T]())
		for j := range run {
			if d == gathering {
				laneOf[T](tile, j).set(i, run[j])
			} else {
				run[j] = laneOf[T](tile, j).get(i)
			}
		}
	}
}
