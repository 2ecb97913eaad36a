"""What every stage needs: errors, options, trees of tensors, and lines of source."""
