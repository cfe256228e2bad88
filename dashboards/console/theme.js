// The color theme follows the system's until the user picks the other one.

const STORAGE_KEY = 'rangekeeper-theme';
const system = matchMedia('(prefers-color-scheme: dark)');
const systemTheme = () => system.matches ? 'dark' : 'light';

export const isDark = () => document.documentElement.dataset.theme === 'dark';

function apply() {
    document.documentElement.dataset.theme = localStorage.getItem(STORAGE_KEY) ?? systemTheme();
    dispatchEvent(new Event('themechange'));
}

export function toggleTheme() {
    const theme = isDark() ? 'light' : 'dark';
    if (theme === systemTheme()) localStorage.removeItem(STORAGE_KEY); else localStorage.setItem(STORAGE_KEY, theme);
    apply();
}

system.addEventListener('change', apply);
apply();
