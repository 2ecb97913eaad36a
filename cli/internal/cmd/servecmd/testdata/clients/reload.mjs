// Reloads the playground, and enters the API key again if there is one.
export async function reload(page, key) {
  await page.reload();
  if (key) {
    await page.getByLabel('API key').fill(key);
    await page.keyboard.press('Enter');
  }
  await page.locator('#send:enabled').waitFor();
}
