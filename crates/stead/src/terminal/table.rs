//! Tables in the form that minikube prints, which scripts take apart at `|`.

use std::fmt;

/// A table whose cells may have several lines.
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(titles: &[&str]) -> Table {
        Table { rows: vec![titles.iter().map(|title| title.to_uppercase()).collect()] }
    }

    /// Appends a row with a cell for each title.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.into());
    }
}

fn width(text: &str) -> usize {
    text.lines().map(|line| line.chars().count()).max().unwrap_or(0)
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths: Vec<usize> = (0..self.rows[0].len())
            .map(|column| self.rows.iter().map(|row| width(&row[column])).max().unwrap_or(0))
            .collect();
        let rule = widths.iter().map(|width| format!("|{}", "-".repeat(width + 2))).collect::<String>() + "|";
        writeln!(f, "{rule}")?;
        for (number, row) in self.rows.iter().enumerate() {
            let height = row.iter().map(|cell| cell.lines().count()).max().unwrap_or(0).max(1);
            for line in 0..height {
                for (cell, width) in row.iter().zip(&widths) {
                    write!(f, "| {:width$} ", cell.lines().nth(line).unwrap_or_default())?;
                }
                writeln!(f, "|")?;
            }
            if number == 0 {
                writeln!(f, "{rule}")?;
            }
        }
        writeln!(f, "{rule}")
    }
}

#[cfg(test)]
mod tests {
    use super::Table;

    #[test]
    fn cells_may_have_several_lines() {
        let mut table = Table::new(&["Name", "Target Port"]);
        table.row(["api".into(), "http/80\nhttps/443".into()]);
        table.row(["db".into(), String::new()]);
        let expected = "\
|------|-------------|
| NAME | TARGET PORT |
|------|-------------|
| api  | http/80     |
|      | https/443   |
| db   |             |
|------|-------------|
";
        assert_eq!(table.to_string(), expected);
    }
}
